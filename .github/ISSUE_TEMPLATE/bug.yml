name: Bug
description: Trivet does something other than its manual says.
body:
  - type: markdown
    attributes:
      value: |
        Leave out tokens, the `secret` of `cluster.yml`, and real data. Report a vulnerability privately, as `SECURITY.md` describes.
        If data is lost or wrong, copy the data directories before you repair anything.
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: The commands or the program, best against `trivet dev`. For a failed test or simulation, give its seed.
    validations:
      required: true
  - type: textarea
    id: result
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: Of `trivet --version`, of the SDK or other client, and of Node and the operating system.
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: Status and logs
      description: The output of `trivet status`, and each node's log from around that time.
      render: text
