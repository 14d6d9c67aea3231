name: Bug
description: Millrace does something other than its manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        This report is public. Remove passwords, personal data and private host names from everything that you paste.
        If the bug is a vulnerability, follow SECURITY.md instead.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Say so if an event was lost, took effect twice or arrived out of order.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can it be repeated?
      description: Give the commands or a small program. Mention a restore, failover or upgrade that came before.
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: Paste the output of `millrace version`, or of `go list -m github.com/millrace-go/millrace`. Name your broker, database driver and pooler.
      render: text
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of millrace doctor
      description: Run `millrace doctor` with the settings of the affected system. If you cannot, say why.
      render: text
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: If the bug concerns one event, also paste the output of `millrace event trace EVENT_ID`.
      render: text
