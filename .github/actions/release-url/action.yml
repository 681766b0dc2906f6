name: Release URL
description: For a tag, tells the later builds of orchctl where the downloads of their release are.
runs:
  using: composite
  steps:
    # Other builds must not have the variable at all, not even an empty one.
    - if: github.ref_type == 'tag'
      shell: bash
      run: echo "ORCH_RELEASE_URL=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME" >>"$GITHUB_ENV"
