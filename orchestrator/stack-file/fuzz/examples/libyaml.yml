services:
  web:
    command: [
      "it\'s", remote:, 'hi!',
    ]
    user: "a
    b"#c
    &key hostname: *key
    entrypoint: |+
      no line break at the end