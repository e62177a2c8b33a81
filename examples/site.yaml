# A tenant with one namespace and a nightly backup. Apply this example first, and wait until the
# Site is Ready. See docs/adopt.md.
apiVersion: reprieve.dev/v1alpha1
kind: Site
metadata:
  name: acme
spec:
  # Your platform's ID for the tenant. You cannot change it later.
  id: site-4711
  tenant:
    name: Acme Corp
    contacts:
      - ops@acme.example
  # The operator creates these namespaces. The default is one, named after the Site.
  namespaces:
    - acme
  backup:
    schedule: "0 3 * * *"
    timeZone: Europe/Berlin
  # To use deletionpolicy.yaml instead of the policy `default`:
  # policyRef:
  #   name: customers
