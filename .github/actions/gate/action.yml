name: Gate
description: Runs .ci/run, and keeps what it installs for later runs.
inputs:
  option:
    description: An argument of .ci/run, such as --nightly or the name of a part.
    default: ""
runs:
  using: composite
  steps:
    # With go-version-file, setup-go would install the 1.27.0 of go.mod, which lacks all later fixes.
    - uses: actions/setup-go@v5
      with:
        go-version: "1.27.x"
        check-latest: true
        cache-dependency-path: "**/go.sum"
    # The cache key includes the exact version, because a virtual environment needs the Python that created it.
    - id: python
      uses: actions/setup-python@v5
      with:
        python-version-file: .python-version
    # Python's environments, the emulators, and the models.
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cache/shardfeed
          ~/.cache/huggingface/hub
        key: gate${{ inputs.option == '--nightly' && '--nightly' || '' }}-${{ runner.os }}-${{ steps.python.outputs.python-version }}-${{ hashFiles('python/tests/requirements.txt', '.ci/install.sh', '.ci/azurite/package-lock.json', '.ci/*stack*') }}
        restore-keys: gate-${{ runner.os }}-${{ steps.python.outputs.python-version }}-
    # The gate's ordinary user has only the rights of the owner of root's files: see .ci/as-newcomer.
    - shell: bash
      run: |
        mkdir -p ~/.cache "$(go env GOPATH)"
        sudo chown -R root ~/.cache "$(go env GOPATH)" .
        sudo chmod o+x ~
    # The gate needs root for system packages and namespaces. It keeps the runner's home, where the caches are.
    # Variables are passed by name, because sudo-rs ignores -E.
    - shell: bash
      env:
        OPTION: ${{ inputs.option }}
      run: |
        names=$(echo CI "${!SHARDFEED_@}" | tr ' ' ,)
        sudo --preserve-env="$names" env "PATH=$PATH" "HOME=$HOME" .ci/run ${OPTION:+"$OPTION"}
    # The runner's user saves the caches, so it must be able to read them.
    - if: always()
      shell: bash
      run: sudo chown -R "$(id -u):$(id -g)" ~/.cache "$(go env GOPATH)" .
    - if: failure()
      uses: actions/upload-artifact@v4
      with:
        name: logs-${{ github.job }}-${{ inputs.option }}
        path: .ci/logs/*.log
        include-hidden-files: true
