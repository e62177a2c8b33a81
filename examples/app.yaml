# A product inside the Site from site.yaml. You can delete and restore it separately from the Site.
# See docs/adopt.md.
apiVersion: reprieve.dev/v1alpha1
kind: App
metadata:
  name: shop
  namespace: acme
spec:
  # The ID must be unique among all Sites and Apps. You cannot change it later.
  id: app-0815
  product: shop
  # The operator applies these objects in the App's namespace.
  manifests:
    - apiVersion: v1
      kind: Service
      metadata:
        name: web
      spec:
        selector: {tier: web}
        ports:
          - {name: http, port: 80, targetPort: 8080}
    - apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
      spec:
        replicas: 2
        selector:
          matchLabels: {tier: web}
        template:
          metadata:
            labels: {tier: web}
          spec:
            containers:
              - name: web
                # Replace this placeholder. The sandbox only simulates Pods, so it pulls no image.
                image: example.invalid/shop-web:1.4
