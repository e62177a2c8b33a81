# E-mails tenants about the deletion and restore of their site, at the addresses
# in the Site's spec.tenant.contacts. See docs/operating.md#notifications.
#
# Create the Secret first:
#   kubectl create secret generic smtp -n reprieve-system --type=reprieve.dev/notifier \
#     --from-literal=username=status --from-literal=password=PASSWORD
apiVersion: reprieve.dev/v1alpha1
kind: Notifier
metadata:
  name: tenants
spec:
  audience: Tenants
  provider:
    name: Example Cloud
    supportEmail: support@example.com
  email:
    host: smtp.example.com
    from: Example Cloud <status@example.com>
  secretRef:
    name: smtp
  # Optional: a German deletion notice for contacts with `language: de`.
  templates:
    - event: DeletionScheduled
      language: de
      subject: "Geplante Löschung: {{ tenant }}"
      body: |
        Guten Tag{% if contactName %} {{ contactName }}{% endif %},

        Ihre Site {{ tenant }} wird nach dem {{ until|time("%d.%m.%Y, %H:%M %Z") }} gelöscht.
        Wenn Sie die Site behalten möchten, schreiben Sie bitte vorher an {{ supportEmail }}.

        Mit freundlichen Grüßen
        {{ providerName }}
