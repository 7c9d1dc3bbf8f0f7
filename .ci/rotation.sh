# shellcheck shell=bash
# Selects the long tests and the system tests by the counter in .ci/turn. Sourced from the root of the checkout, after setup.sh.
#
# Each submission advances the counter once, and a retry after a failure keeps it. So no selection is passed over, and a
# further commit cannot replace a failing test with another.

turn=$(<.ci/turn)
if [[ ! $turn =~ ^[1-9][0-9]*$ ]]; then
    echo ".ci/turn must contain a positive number, but has: $turn" >&2
    exit 1
fi
# shellcheck disable=SC2034 # .ci/run uses it.
part=$(((turn + 3) % 8 + 1))

# Fails if the counter has not been advanced for 50 commits. In a shallow clone, only the fetched commits count.
check_turn() {
    local advanced age
    echo "turn $turn"
    if ! advanced=$(git log -1 --format=%H -- .ci/turn 2>/dev/null); then
        echo 'skipped: the age of .ci/turn, because Git has no history of this directory'
    elif [[ -n $advanced ]] && git diff --quiet HEAD -- .ci/turn; then
        age=$(git rev-list --count "$advanced..HEAD")
        if ((age >= 50)); then
            echo ".ci/turn is $age commits old, so CI keeps repeating the same tests; set it to $((turn + 1))" >&2
            return 1
        fi
    fi
}

# Calls `system_test MINUTES NAME COMMAND...` for the turn's tests that need no containers.
system_tests_on_host() {
    if ((turn % 3 == 2)); then
        # The seed is fixed, so that a failure points to the commit. Long runs with fresh seeds search for new faults.
        system_test 10 'soak test' cargo xtask chaos soak --seed 1 --minutes 3
    fi
}

# The same for the tests that need root and Docker. Together they would exceed 90 minutes on a slow machine with two cores.
system_tests_in_containers() {
    system_test 3 'images' cargo xtask images --profile dev --from-packages
    case $((turn % 12)) in
    1) system_test 35 'charts on Kubernetes' cargo xtask cluster test ;;
    3) upgrade_tests ;;
    4) system_test 20 'rejoining on Kubernetes' cargo xtask cluster test --rejoin ;;
    6) system_test 25 'restoring on Kubernetes' cargo xtask cluster test --restore ;;
    7) system_test 25 'standbys on Kubernetes' cargo xtask cluster test --standby ;;
    9)
        system_test 15 'chores on Kubernetes' cargo xtask cluster test --chores
        system_test 12 'compose file' cargo xtask compose test
        # This experiment confirms that the chaos suite still detects a real split brain.
        system_test 8 'split-brain experiment' cargo xtask chaos split-brain
        ;;
    10) system_test 30 'encryption on Kubernetes' cargo xtask cluster test --encryption ;;
    0)
        system_test 20 'caches on Kubernetes' cargo xtask cluster test --cache
        system_test 15 "Argo CD's manner on Kubernetes" cargo xtask cluster test --secrets
        ;;
    # `chaos` selects one of its 20 parts by the turn too. Every third turn reaches them all, as 3 and 20 are coprime.
    *) system_test 25 'chaos' cargo xtask chaos --jobs "$chaos_jobs" ;;
    esac
}

upgrade_tests() {
    if ! has_last_release; then
        echo 'skipped: the upgrade, because this clone lacks the last release; run: git fetch --unshallow'
        return
    fi
    # The estimate includes the first test, so that the release is not built in vain.
    system_test 25 'the image of the last release' build_last_release
    if [[ -n ${earlier:-} ]]; then
        system_test 15 'upgrade with mixed versions' cargo xtask chaos upgrade --from bloodraven:earlier
        system_test 35 'upgrade on Kubernetes' cargo xtask cluster test --upgrade-from "$earlier" --old-image bloodraven:earlier
    fi
}
