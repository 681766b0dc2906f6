# What `orchctl node add` runs on a host. The arguments are a function and its arguments.
set -eu
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1

has() { command -v "$1" >/dev/null; }

survey() {
    echo "uid=$(id -u)"
    echo "hostname=$(uname -n)"
    echo "kernel=$(uname -r)"
    if has apt-get && [ -d /run/systemd/system ]; then
        echo "architecture=$(dpkg --print-architecture)"
    fi
    # dpkg does not know the tarball. An interrupted installation counts as none.
    case $(dpkg-query --show --showformat '${db:Status-Status}' orchd 2>/dev/null) in
        installed | "") echo "orchd=$(orchd --version 2>/dev/null | cut -d ' ' -f 2)" ;;
    esac
    missing=
    for program in dockerd docker rsync restic; do
        has $program || missing="$missing $program"
    done
    echo "missing=$missing"
    if [ -e /var/lib/orchd/membership.json ]; then echo member=yes; fi
    engine=unix:///var/run/docker.sock
    echo "swarm=$(timeout 20 docker -H $engine info -f '{{.Swarm.LocalNodeState}}' 2>/dev/null)"
}

# Only reads the routing table.
source_towards() { ip -oneline route get "$1" | sed -n 's/.* src \([^ ]*\).*/\1/p'; }

# Prints addresses for the cluster, the best first: those of the interface $1, or else the one that
# leads to the manager $2, or else the one at which ssh has arrived. IPv4 is preferred.
addresses() {
    if [ -n "$1" ]; then
        ip -oneline address show dev "$1" scope global | awk '{ sub("/.*", "", $4); print $4 }'
    elif [ -n "$2" ]; then
        source_towards "$2"
    else
        arrival=$(echo "${SSH_CONNECTION:-}" | cut -d ' ' -f 3)
        case $arrival in "" | 127.* | *:*) source_towards 192.0.2.1 ;; esac
        echo "$arrival"
    fi
}

# Tries the TCP port $2 at $1.
connect() {
    timeout 8 bash -c ': <"/dev/tcp/$0/$1"' "$1" "$2" && status=0 || status=$?
    case $status in 0) echo open ;; 124) echo filtered ;; *) echo refused ;; esac
}

# Waits for the automatic updates of a new server, and keeps edited configuration files.
apt_get() {
    # Finishes an interrupted run. If it cannot, apt says why.
    dpkg --force-confold --configure --pending >&2 || true
    apt-get --yes --quiet --no-remove -o DPkg::Lock::Timeout=600 \
        -o Dpkg::Options::=--force-confold "$@" >&2 </dev/null
}

# Installs what the package recommends. apt alone would skip that silently if it has no package
# lists, and would add docker.io to an engine that came without a package.
prepare() {
    # One broken repository need not matter.
    apt_get update || true
    has dockerd || apt_get install --install-recommends docker.io
    has docker || apt_get install docker-cli
    has rsync || apt_get install rsync
    if ! has restic; then
        # Ubuntu 22.04's is too old. A node works without it.
        apt_get satisfy --no-install-recommends 'restic (>= 0.14)' || echo no-restic
    fi
}

# Installs the package on standard input, whose name says that it has version $1 for the
# architecture $2.
install_package() {
    directory=$(mktemp -d /var/tmp/orchd.XXXXXX)
    trap 'rm -r "$directory"' EXIT
    file=$directory/orchd.deb
    cat >"$file"
    chmod a+rX "$directory" "$file"
    found=$(dpkg-deb --show --showformat '${Package} ${Version} for ${Architecture}' "$file")
    case $found in
        "orchd $1"*" for $2") apt_get install --reinstall --no-install-recommends "$file" ;;
        *) echo "the file contains $found, not orchd $1 for $2" >&2 && exit 1 ;;
    esac
}

"$@"
