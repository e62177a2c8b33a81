# Cluster-scoped objects that the Sites acme and bolt both use. YAML 1.1 reads some of these strings as other types.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          description: "  Indented,\n\n---\nand with a separator: # no comment\n"
          properties:
            spec:
              type: object
              properties:
                "y": {type: string, enum: ["On", "no", "010", "1e3", "1_000", "12:30", "~", "2027-01-09", "=", "<<"]}
                priorityClassName: {type: string}
                ingressClassName: {type: string}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: tenants}
value: 10
globalDefault: true
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: public
  annotations: {ingressclass.kubernetes.io/is-default-class: "true"}
spec: {controller: example.com/ingress}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: node-reader}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: readers}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: node-reader}
subjects:
  - {kind: ServiceAccount, namespace: acme, name: agent}
  - {kind: ServiceAccount, namespace: bolt, name: agent}
  - {kind: User, name: mallory}
