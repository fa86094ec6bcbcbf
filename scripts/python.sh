#!/bin/sh
# Run Python with the libraries that a target of the Makefile needs, and install them into .venv first if necessary.
#
#     sh scripts/python.sh runtime|test|build ARGUMENT...
#
# The first argument names a lock file in requirements/. Run this from the top of the source tree.
set -eu

lock=$1
shift

venv=$PWD/.venv
python=$venv/bin/python
# This folder in .venv has a file for each finished step of the installation, and the checksums of its inputs.
STAMPS=quorumdns-stamps
stamps=$venv/$STAMPS
IS_SUPPORTED='import sys; sys.exit(sys.version_info < (3, 15) or sys.implementation.name != "cpython")'

fail() {
    echo "error: $1" >&2
    exit 3
}

# Show the output of a command only if it fails. This also hides the tracebacks that pip can print at Ctrl-C.
quietly() {
    output=$("$@" 2>&1) && return
    printf '%s\n' "$output" >&2
    fail "the installation into .venv failed; see the cause above and the prerequisites in README.md"
}

# Succeed if the environment $1 has all the parts that follow.
has() {
    environment=$1
    shift
    "$environment/bin/python" -I scripts/is_installed.py "$@" 2>/dev/null
}

create_venv() {
    advice="install Python 3.15 or later with its module venv, because quorumdns needs it and the PATH has none"
    for candidate in python3 python3.15; do
        "$candidate" -c "$IS_SUPPORTED" 2>/dev/null || continue
        # Without Debian's package python3-venv, only ensurepip is missing.
        if "$candidate" -c 'import ensurepip, venv' 2>/dev/null; then
            echo "Creating .venv with $candidate" >&2
            quietly "$candidate" -m venv --without-pip "$venv"
            return
        fi
        advice="install the module venv for $candidate; on Debian and Ubuntu, run: apt install $candidate-venv"
    done
    fail "$advice"
}

# pip writes the file INSTALLER when it has unpacked a library. If it is interrupted before that, it may have written
# the library's metadata but only half of the code, and would later report "Requirement already satisfied".
forget_unfinished_libraries() {
    for metadata in "$venv"/lib/python*/site-packages/*.dist-info; do
        [ -e "$metadata/INSTALLER" ] || rm -rf "$metadata"
    done
}

# A new .venv has no pip yet, and neither has one that uv made.
install_pip() {
    if "$python" -c 'import ensurepip' 2>/dev/null; then
        quietly "$python" -m ensurepip --default-pip
    elif command -v uv >/dev/null; then
        quietly uv pip install --python "$python" pip
    else
        fail "install Python's module venv, because .venv has no pip; on Debian and Ubuntu, run: apt install python3-venv"
    fi
}

remove_outdated_stamps() {
    checksums=$(cksum requirements/*.txt pyproject.toml node/dns/worker/*.[ch])
    if [ "$checksums" != "$(cat "$stamps/checksums" 2>/dev/null)" ]; then
        mkdir -p "$stamps"
        rm -f "$stamps"/*
        echo "$checksums" >"$stamps/checksums"
    fi
}

# Install the part $1 unless it is there. Further arguments go to pip.
install_part() {
    part=$1
    shift
    # The stamp alone is not enough: uv sync, for example, removes the test tools.
    if [ -e "$stamps/$part" ] && has "$venv" "$part"; then
        return
    fi
    echo "Installing into .venv: pip install $*" >&2
    rm -f "$stamps/$part"
    forget_unfinished_libraries
    has "$venv" pip || install_pip
    quietly "$python" -m pip install --quiet --no-input --no-build-isolation "$@"
    touch "$stamps/$part"
}

prepare_venv() {
    # If its Python was uninstalled, .venv has a broken link. The user decides what happens to such a folder.
    [ -e "$python" ] || [ -L "$python" ] || create_venv
    "$python" -c "$IS_SUPPORTED" 2>/dev/null ||
        fail ".venv has no working Python 3.15 or later; move that folder away, and run make again"
    remove_outdated_stamps
    # The build tools come first, so that pip builds quorumdns and libraries without a wheel with locked versions.
    install_part build -r requirements/build.txt
    if [ "$lock" = build ]; then
        return
    fi
    install_part "$lock" -r "requirements/$lock.txt"
    touch "$stamps/runtime" # test.txt includes runtime.txt
    install_part checkout --no-deps -e .
}

# With a trap, the shell waits for its command at Ctrl-C, so that pip has ended when make returns.
trap 'exit 130' INT
[ "$(uname)" = Linux ] || fail "quorumdns runs only on Linux; README.md says how to try it with Docker"

# An environment with stamps is one that this script keeps up to date, also while it is active.
active=${VIRTUAL_ENV:-${CONDA_PREFIX:-}}
if [ -n "$active" ] && [ ! -e "$active/$STAMPS" ] && has "$active" checkout "$lock"; then
    exec "$active/bin/python" "$@"
fi

# make run and make test may start at the same time, in two terminals.
{
    flock 9
    prepare_venv
} 9<requirements

if [ "$lock" = runtime ] && [ "$active" != "$venv" ]; then
    echo "To get the command qdns in another terminal, run: . .venv/bin/activate" >&2
fi
export PATH="$venv/bin:$PATH"
exec "$python" "$@"
