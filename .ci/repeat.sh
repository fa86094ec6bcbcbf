# Sourced by .ci/run. Live tests depend on real time, so a stall of the machine can fail one.
# tests/support/repeatable_failures.py decides which failures get a second run.

repeated_tests=()
# By default, pytest keeps the folders of three runs, so later ones would delete the logs of the first failure.
KEEP_LOGS="-o tmp_path_retention_count=8"

# Run check-live or check-failures. If it fails and may be repeated, run each failed file once more, alone.
make_with_second_run() {
    local target=$1
    local list failed_tests file
    local status=0
    list=$(mktemp)
    make "$target" PYTHON=python PYTEST_ARGS="$KEEP_LOGS --durations=30 --list-repeatable=$list" || status=$?
    mapfile -t failed_tests <"$list"
    rm "$list"
    if [ ${#failed_tests[@]} = 0 ]; then
        return $status
    fi
    repeated_tests+=("${failed_tests[@]}")
    for file in $(printf '%s\n' "${failed_tests[@]%%::*}" | sort -u); do
        echo "$0: running $file once more; its first failure is above"
        make "$target" PYTHON=python PYTEST_ARGS="$KEEP_LOGS" WORKERS=0 LIVE="$file" || return
    done
}

list_repeated_tests() {
    if [ ${#repeated_tests[@]} = 0 ]; then
        echo "$0: no test was repeated"
    else
        echo "$0: these tests failed in their first run and were repeated; look for the cause of each:"
        printf '    %s\n' "${repeated_tests[@]}"
    fi
}
