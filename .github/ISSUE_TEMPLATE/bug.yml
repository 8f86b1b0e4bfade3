name: Bug report
description: A node, a command or a simulation does something wrong
body:
  - type: markdown
    attributes:
      value: This report is public. Report a vulnerability through the repository's Security tab instead.
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `trialog --version`, and the commit if you built it. A seed or recording replays only with the same code.
    validations:
      required: true
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: If Apache Kafka behaves differently, say which version.
    validations:
      required: true
  - type: textarea
    id: replay
    attributes:
      label: Seed, recording or steps
      description: |
        - `trialog sim`: the replay command that it printed, with the seed, and any plan or properties file that it names.
        - `trialog chaos`: the command, and an archive of the run's directory in `chaos-runs`.
        - A real node: the steps, and if you can, a recording from `trialog start --record DIR`.

        A recording has the names of topics, groups, users and hosts, and with `--record-payloads` your records. Read `docs/recording.md` before you attach one.
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Configuration and log
      description: The properties without secrets, the client library and its version, the output of `trialog status`, and the end of the node's log.
      render: text
