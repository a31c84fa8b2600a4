# Every test case, long fuzzing and simulation, the coverage report, and upstream's newest etcd versions.
name: nightly
on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:
permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yaml
    with:
      all: true

  # Debian, where the other jobs get etcd, has nothing newer than 3.5.
  upstream-etcd:
    strategy:
      fail-fast: false
      matrix:
        etcd: [v3.6.5, v3.7.1]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: node:24-bookworm
      # As for the cluster job in test.yaml.
      options: --privileged --cgroupns=host --init
      volumes: [/tmp, /var/cache/kubectl-etcd, /var/lib/kubectl-etcd-lab]
    defaults:
      run:
        shell: bash
    env:
      ETCD: ${{ matrix.etcd }}
      KUBECTL_ETCD_TEST_ETCD: /opt/upstream/bin
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: apt-get -qq update
      - name: Fetch Kubernetes and etcd
        working-directory: /tmp
        run: |
          micromamba create -q -y -p /opt/upstream -c conda-forge --override-channels kubernetes-server=1.34.3 kubernetes-client=1.34.3
          name=etcd-$ETCD-linux-amd64
          curl -fsSL --remote-name-all "https://github.com/etcd-io/etcd/releases/download/$ETCD/"{"$name.tar.gz",SHA256SUMS}
          sha256sum --check --ignore-missing SHA256SUMS
          tar -xzf "$name.tar.gz" --no-same-owner --strip-components 1 -C /opt/upstream/bin "$name"/{etcd,etcdctl,etcdutl}
      - run: hack/test.sh --integration
      - name: The main stories on the lab
        if: ${{ !cancelled() }}
        run: |
          hack/lab up --binaries /opt/upstream/bin
          npx jest test/e2e/{restore,recover,member-add,from-nothing}.test.ts
