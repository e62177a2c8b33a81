# A tenant with a generated password and a volume.
apiVersion: v2
name: shop
version: 1.0.0
