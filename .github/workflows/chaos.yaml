# Runs the chaos scenarios with Chaos Mesh on a kind cluster: the partitions for a pull request, and otherwise all that a
# cluster can run. This workflow has not run yet. `cargo xtask cluster chaos` runs the same driver against a stand-in.
name: chaos
on:
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

jobs:
  scenarios:
    runs-on: ubuntu-latest
    timeout-minutes: 330
    env:
      NAMESPACE: shop
      CHAOS_MESH_VERSION: 2.7.3
      SCENARIOS: ${{ github.event_name == 'pull_request' && '--only split-brain --only cut-in- --only target-behind' || '--all' }}
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/mysqld-profile
      - uses: helm/kind-action@v1
        with:
          cluster_name: chaos
          config: .github/kind.yaml
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/micromamba
      # `cargo xtask chaos` installs Debian packages with these.
      - run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring debootstrap
      - name: Images
        run: |
          cargo xtask images --profile dev
          kind load docker-image bloodraven:dev bloodraven:dev-tools --name chaos
      - name: Chaos Mesh
        run: |
          helm install chaos-mesh chaos-mesh --repo https://charts.chaos-mesh.org --version "$CHAOS_MESH_VERSION" \
            --namespace chaos-mesh --create-namespace --wait \
            --set chaosDaemon.runtime=containerd --set chaosDaemon.socketPath=/run/containerd/containerd.sock
      - name: Bloodraven and a group
        run: |
          helm upgrade --install bloodraven k8s/charts/bloodraven --namespace "$NAMESPACE" --create-namespace \
            --set image.repository=bloodraven --set image.tag=dev
          helm upgrade --install orders k8s/charts/mysql-group --namespace "$NAMESPACE" \
            --set sidecar.image.repository=bloodraven --set sidecar.image.tag=dev --set spec.failoverCooldown=0s \
            --set-json 'sites=[{"name":"iad"},{"name":"pdx"},{"name":"ord","role":"DisasterRecovery"}]' \
            --set cache.enabled=true --set mysql.resources.requests.memory=256Mi
          kubectl --namespace "$NAMESPACE" wait --for=condition=Ready mysqlfailovergroup/orders --timeout=10m
      - name: Run the scenarios and verify the clients' writes
        run: |
          read -ra scenarios <<< "$SCENARIOS"
          cargo xtask chaos --driver kubernetes --namespace "$NAMESPACE" "${scenarios[@]}" --report report
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: report
          path: report
