extends: default
rules:
  document-start: disable
  line-length: {max: 130}
  # GitHub's workflows have the key `on`.
  truthy: {check-keys: false}
  braces: {max-spaces-inside: 1}
