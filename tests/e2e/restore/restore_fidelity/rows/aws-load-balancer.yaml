# The controller's binding refers to a target group that was deleted with the Ingress. Only the manually created
# binding is restored.
row: AWS load balancer
cluster: true
same:
- "ingress/web {.spec.ingressClassName} {.spec.defaultBackend.service.name}"
- "targetgroupbindings/by-hand {.spec.targetGroupARN}"
gone: ["targetgroupbindings/k8s-web-1a2b3c"]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: targetgroupbindings.elbv2.k8s.aws}
spec:
  group: elbv2.k8s.aws
  names: {kind: TargetGroupBinding, listKind: TargetGroupBindingList, plural: targetgroupbindings, singular: targetgroupbinding}
  scope: Namespaced
  versions:
  - name: v1beta1
    served: true
    storage: true
    subresources: {status: {}}
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {ingressClassName: alb, defaultBackend: {service: {name: web, port: {number: 80}}}}
---
apiVersion: elbv2.k8s.aws/v1beta1
kind: TargetGroupBinding
metadata: {name: k8s-web-1a2b3c, labels: {ingress.k8s.aws/stack: web}}
spec: {serviceRef: {name: web, port: 80}, targetGroupARN: "arn:aws:elasticloadbalancing:eu-central-1:000000000000:targetgroup/k8s-web/1"}
---
apiVersion: elbv2.k8s.aws/v1beta1
kind: TargetGroupBinding
metadata: {name: by-hand}
spec: {serviceRef: {name: web, port: 80}, targetGroupARN: "arn:aws:elasticloadbalancing:eu-central-1:000000000000:targetgroup/by-hand/1"}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: ExternalName, externalName: backend.example.com}
