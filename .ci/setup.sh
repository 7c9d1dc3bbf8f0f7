# shellcheck shell=bash
# Installs what the checks need, and defines `step`. Sourced from the root of the checkout.

packages=(build-essential ca-certificates curl debian-archive-keyring debootstrap git openssl python3 util-linux)
# The chaos suite uses these to partition networks and fill disks.
packages+=(e2fsprogs iptables mount nftables)
# The console's tests need a browser. Ubuntu's chromium package only installs a snap, so it is used on Debian alone.
if [[ -z ${BLOODRAVEN_CHROME:-} ]] && ((EUID == 0)) && grep -qsx 'ID=debian' /etc/os-release; then
    packages+=(chromium fonts-dejavu-core)
fi
# A test routes clients with the example configuration.
packages+=(haproxy)
# Another evaluates the dashboard and the alerts on a running group.
packages+=(prometheus)

# All runs on this machine share one build directory, so that later runs are fast. Cargo would treat another clone's
# artifacts as up to date unless our sources are newer, so touch the sources whenever the clone changes.
export CARGO_BUILD_BUILD_DIR=${CARGO_BUILD_BUILD_DIR:-${CARGO_HOME:-$HOME/.cargo}/bloodraven-build}
last_clone=$CARGO_BUILD_BUILD_DIR/last-clone
if [[ ! -f $last_clone || $(<"$last_clone") != "$PWD" ]]; then
    find libs bins chaos -name '*.rs' -exec touch {} +
    mkdir -p "$CARGO_BUILD_BUILD_DIR"
    printf '%s' "$PWD" >"$last_clone"
fi

# Each crate is compiled once, so the state for incremental builds would only cost time.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}

# Chaos scenarios have time limits, which a group meets only with two CPUs of its own.
chaos_jobs=$(($(nproc) >= 4 ? 2 : 1))

# Runs one step under a heading and prints its duration.
step() {
    local name=$1 start=$SECONDS
    shift
    printf '\n==> %s\n' "$name"
    "$@"
    printf '<== %s: %d s\n' "$name" "$((SECONDS - start))"
}

# Prints the release from which upgrades are tested: the newest tag or else 0.4.0, which has none.
last_release() {
    # HEAD itself has a tag while it is being released.
    git describe --tags --abbrev=0 --match 'v*' HEAD^ 2>/dev/null || echo d150b82e
}

has_last_release() {
    git cat-file -e "$(last_release)^{commit}" 2>/dev/null
}

# Checks the last release out into the temporary directory $earlier, and builds its image as bloodraven:earlier.
build_last_release() {
    local release
    release=$(last_release)
    echo "release $release"
    earlier=$(mktemp --directory)
    trap 'rm -rf "$earlier"' EXIT
    git clone --quiet --no-checkout . "$earlier"
    git -C "$earlier" checkout --quiet "$release"
    env --chdir="$earlier" CARGO_BUILD_BUILD_DIR="$earlier/target/build" \
        cargo xtask images --profile dev --tag bloodraven:earlier
}

# Installs missing packages if running as root.
system_packages() {
    local missing=() package
    for package in "${packages[@]}"; do
        dpkg-query --show --showformat='${Status}\n' "$package" 2>/dev/null | grep -q 'ok installed' || missing+=("$package")
    done
    if ((${#missing[@]} == 0)); then
        echo "all packages are installed"
    elif ((EUID == 0)); then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -qq --yes --no-install-recommends "${missing[@]}"
    else
        echo "missing: ${missing[*]}; install them as root: apt-get install ${missing[*]}" >&2
        return 1
    fi
}

# Prints the path of an installed Chrome or Chromium. A snap is confined, and cannot use the tests' pipes and files.
find_browser() {
    local name path
    for name in google-chrome google-chrome-stable chromium; do
        if path=$(command -v "$name") && [[ $path != */snap/* ]] && "$path" --version >/dev/null 2>&1; then
            echo "$path"
            return
        fi
    done
}

if command -v dpkg-query >/dev/null; then
    step 'system packages' system_packages
fi
export BLOODRAVEN_CHROME=${BLOODRAVEN_CHROME:-$(find_browser)}
# The scenarios are checked against the CRDs of Chaos Mesh, if a checkout of it or a copy of them is beside this one.
for definition in ../*/*/crds/chaos-mesh.org_networkchaos.yaml ../*/helm/chaos-mesh/crds/chaos-mesh.org_networkchaos.yaml; do
    if [[ -z ${BLOODRAVEN_CHAOS_MESH:-} && -f $definition ]]; then
        BLOODRAVEN_CHAOS_MESH=$(realpath "${definition%/*}")
        export BLOODRAVEN_CHAOS_MESH
    fi
done
if [[ -z $BLOODRAVEN_CHROME ]]; then
    echo "skipped: the console's browser tests require Chrome or Chromium; install one, or set BLOODRAVEN_CHROME"
fi
