# The legacy class annotation differs from ingressClassName. The API server allows that on update, but not on
# create.
row: Ingress with two classes
after:
- patch ingress/site --type=merge -p {"spec":{"ingressClassName":"new"}}
same:
- "ingress/site {.spec.ingressClassName} {.spec.rules[0].host} {.spec.tls[0].secretName}"
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site, annotations: {kubernetes.io/ingress.class: old}}
spec:
  tls: [{hosts: [site.example.com], secretName: site-tls}]
  rules:
  - host: site.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: site, port: {number: 80}}}}]}
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {type: ExternalName, externalName: backend.example.com}
