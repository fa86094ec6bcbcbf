# Sourced by .ci/run and .ci/release, from the top of the source tree. It installs what the tests need, and activates a
# virtual environment. The array more_packages may name further Debian packages.

fail() {
    echo "$0: $1" >&2
    exit 3
}

[ "$(id -u)" = 0 ] || fail "run it as root: it installs packages, and tests create network namespaces"
command -v apt-get >/dev/null || fail "it needs Debian; elsewhere, run make check and make check-live"
command -v micromamba >/dev/null || fail "install micromamba: Python and OpenTofu come from conda-forge"
node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' || fail "install Node.js 26 or later, with npm"

export DEBIAN_FRONTEND=noninteractive PATH="$PATH:/usr/sbin:/sbin"
packages=(
    bind9 bind9-dnsutils bind9-utils knot knot-dnsutils knot-dnssecutils nsd ldnsutils unbound dnsperf fstrm-bin
    pdns-server pdns-backend-bind pdns-backend-sqlite3 sqlite3 gdnsd zonemaster-cli dnsviz
    certbot python3-certbot-dns-rfc2136 lego pebble etcd-server etcd-client ddclient inadyn exabgp bird2
    kea-dhcp-ddns-server dnsdist nginx-light redis-server
    prometheus prometheus-blackbox-exporter chromium-headless-shell
    gcc-aarch64-linux-gnu libc6-dev-arm64-cross clang libclang-rt-dev
    gcc libc6-dev make iproute2 nftables man-db
    "${more_packages[@]}"
)
# These often come from elsewhere, and Debian's package would conflict with them or upgrade a running system.
for program_and_package in git:git curl:curl openssl:openssl pgrep:procps systemd-analyze:systemd; do
    command -v "${program_and_package%:*}" >/dev/null || packages+=("${program_and_package#*:}")
done
(
    # Debian starts daemons on installation; the tests start their own on loopback high ports.
    if [ ! -e /usr/sbin/policy-rc.d ]; then
        printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
        chmod 755 /usr/sbin/policy-rc.d
        trap 'rm -f /usr/sbin/policy-rc.d' EXIT
    fi
    apt-get update -qq
    apt-get install -qq -y --no-install-recommends "${packages[@]}" >/dev/null
)

# Debian's Python is too old. Ordinary users run this one too, who may not be able to enter this checkout.
python_version=$(cat .python-version)
python_home="/opt/quorumdns-ci/python$python_version"
if [ ! -e "$python_home/bin/python" ]; then
    rm -rf "$python_home"
    micromamba create -qy -p "$python_home" -c conda-forge "python=$python_version" pip >/dev/null
fi

install_programs() {
    # axe checks the accessibility of the dashboard.
    if [ ! -e .ci/axe/axe.min.js ]; then
        mkdir -p .ci/axe
        (cd .ci/axe && npm pack --loglevel=error axe-core@4.14.2 >/dev/null && tar xzf axe-core-*.tgz --strip-components=1 package/axe.min.js)
    fi
    # The identity provider for the test of log-in by OpenID Connect.
    if [ ! -e .ci/oidc/node_modules/oidc-provider ]; then
        mkdir -p .ci/oidc
        (cd .ci/oidc && npm install --loglevel=error --no-audit --no-fund --prefix . oidc-provider@9.17.0 >/dev/null)
    fi
    # OpenTofu with its providers for dynamic updates and for HTTP APIs.
    if [ ! -e .ci/tofu/plugins/registry.terraform.io/hashicorp/restapi/3.0.0 ]; then
        rm -rf .ci/tofu
        micromamba create -qy -p "$PWD/.ci/tofu" -c conda-forge opentofu terraform-provider-dns terraform-provider-restapi=3.0.0 >/dev/null
    fi
    # Web servers that get certificates.
    if [ ! -e .ci/web/bin/traefik ]; then
        rm -rf .ci/web
        micromamba create -qy -p "$PWD/.ci/web" -c conda-forge traefik caddy >/dev/null
    fi
    if [ ! -e .ci/actionlint/bin/actionlint ]; then
        rm -rf .ci/actionlint
        micromamba create -qy -p "$PWD/.ci/actionlint" -c conda-forge actionlint >/dev/null
    fi
    # systemd-resolved is only unpacked: its installation would replace /etc/resolv.conf.
    if [ ! -e .ci/resolved/root ]; then
        rm -rf .ci/resolved
        mkdir -p .ci/resolved
        (
            cd .ci/resolved
            apt-get download -qq -o APT::Sandbox::User=root systemd-resolved libsystemd-shared
            for package in *.deb; do dpkg -x "$package" unpacked; done
            mv unpacked root
        )
    fi
}
# pip uses one core, so these get the other one meanwhile.
install_programs &
installation=$!

# A new environment of its own, so that the result does not depend on what a developer has installed in .venv.
"$python_home/bin/python" -m venv --clear .ci/venv
. .ci/venv/bin/activate
pip install -q -r requirements/test.txt
pip install -q --no-build-isolation -e .
# Compile the tests once, or each process of pytest would do it. An error shows again there.
make test PYTHON=python WORKERS=0 PYTEST_ARGS=--collect-only >/dev/null 2>&1 || true
wait "$installation" || fail "a program could not be installed"

# Everything is installed now, so a skipped test is a failure.
export QDNS_FORBID_SKIPS=1
