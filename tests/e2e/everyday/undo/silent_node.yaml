# The simulated kubelet of the node `far` can neither report its state nor remove the Pod db-1.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: silent}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [nodes/status], resourceNames: [far]}
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods], resourceNames: [db-1]}
  validations: [{expression: "request.userInfo.username != 'kwok' || dyn(oldObject.spec).?nodeName.orValue('far') != 'far'"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: silent}
spec: {policyName: silent, validationActions: [Deny]}
