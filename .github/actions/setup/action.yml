name: Set up
description: Installs micromamba and restores the caches, in a Debian container with Go. .ci/install-tools installs the rest.
runs:
  using: composite
  steps:
    - name: Let git read the checkout, which belongs to another user
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    # A cache cannot be updated, so each commit saves its own and starts from the newest.
    - uses: actions/cache@v6
      with:
        path: |
          /go/pkg/mod
          ~/.cache/go-build
          ~/.cache/staticcheck
          ~/.cache/carillon
          /var/cache/carillon
        key: ${{ github.job }}-${{ strategy.job-index }}-${{ github.sha }}
        restore-keys: ${{ github.job }}-${{ strategy.job-index }}-
