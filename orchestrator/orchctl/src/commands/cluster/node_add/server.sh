# What `orchctl node add` runs on a host. The arguments are a function and its arguments.
set -eu
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"

has() { command -v "$1" >/dev/null; }
engine() { timeout 20 docker -H unix:///var/run/docker.sock "$@" 2>/dev/null; }
bare_addresses() { ip -oneline address show "$@" | awk '{ sub("/.*", "", $4); print $4 }'; }
device_of() { ip -oneline address show to "$1" | awk '{ print $2; exit }'; }

# Prints the version of the engine, or else of the one that apt would install.
engine_version() {
    if has dockerd; then
        dockerd --version | cut -d ' ' -f 3
    elif has apt-cache; then
        apt-cache policy docker.io | awk '$1 == "Candidate:" { print $2 }'
    fi
}

survey() {
    echo "uid=$(id -u)"
    if [ "$(id -u)" != 0 ]; then
        if sudo -n sh -c true 2>/dev/null; then echo sudo=yes; fi
        return
    fi
    if [ -n "${SUDO_USER:-}" ] && ! id -nG "$SUDO_USER" | tr ' ' '\n' | grep -qx docker; then
        echo "ungrouped=$SUDO_USER"
    fi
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
    echo "engine=$(engine_version)"
    if [ -e /var/lib/orchd/membership.json ]; then echo member=yes; fi
    echo "swarm=$(engine info -f '{{.Swarm.LocalNodeState}}')"
    echo "addresses=$(bare_addresses | xargs)"
    project='{{.Label "com.docker.compose.project"}}'
    echo "projects=$(engine ps --format "$project" | sort -u | tr '\n' ' ')"
    echo "unsupported=$(unsupported)"
}

unsupported() {
    if [ -L /snap/bin/docker ]; then
        echo snap
    elif docker --version 2>/dev/null | grep -qi podman; then
        echo podman
    elif engine info -f '{{.SecurityOptions}}' | grep -q name=selinux; then
        echo selinux
    elif [ ! -e /sys/kernel/btf/vmlinux ]; then
        echo btf
    fi
}

# Prints the active firewall, and the interface or zone of the address $1. Behind NAT, that is the
# interface that leads to it.
firewall() {
    device=$(device_of "$1")
    device=${device:-$(ip -oneline route get "$1" | sed -n 's/.* dev \([^ ]*\).*/\1/p')}
    if has ufw && grep -qsix ENABLED=yes /etc/ufw/ufw.conf; then
        echo "ufw $device"
    elif systemctl --quiet is-active firewalld; then
        zone=$(firewall-cmd --get-zone-of-interface="$device") ||
            zone=$(firewall-cmd --get-default-zone)
        echo "firewalld $zone"
    else
        case $1 in *:*) plain_rules ip6 v6 "$device" ;; *) plain_rules ip v4 "$device" ;; esac
    fi
}

# Prints the firewall of the family $1 on the interface $3, if its rules close all ports that they
# do not name. Bans and rules for single ports do not count.
plain_rules() {
    chains=$(closed_chains "$1" | xargs)
    closes="^-P INPUT DROP|^-A INPUT (-i $3 )?(-m comment .*)?-j (DROP|REJECT)"
    file=/etc/iptables/rules.$2
    if [ -n "$chains" ]; then
        echo "nftables $3 $chains"
    elif "$1tables" -w 5 -S INPUT 2>/dev/null | grep -Eq "$closes"; then
        grep -qs '^\*filter' "$file" || file=
        echo "$1tables $3 $file"
    fi
}

# Prints such input chains of nftables for the family $1, without the one that iptables writes.
closed_chains() {
    closes='policy drop;|^[[:space:]]*(counter |log .*)?(drop|reject)( |$)'
    nft list chains 2>/dev/null | awk -v wanted="$1" '
        $1 == "table" { family = $2; table = $3 }
        $1 == "chain" { chain = $2 }
        /type filter hook input/ && (family == "inet" || family == wanted && chain != "INPUT") {
            print family, table, chain
        }' | while read -r family table chain; do
        if nft --stateless list chain "$family" "$table" "$chain" | grep -Eq "$closes"; then
            echo "$family $table $chain"
        fi
    done
}

ssh_port() { echo "${SSH_CONNECTION:-}" | cut -d ' ' -f 4; }

# Only reads the routing table.
source_towards() { ip -oneline route get "$1" | sed -n 's/.* src \([^ ]*\).*/\1/p'; }

# Prints addresses for the cluster, the best first: those of the interface $1, or else the one that
# leads to the manager $2, or else the one at which ssh has arrived. IPv4 is preferred.
addresses() {
    if [ -n "$1" ]; then
        bare_addresses dev "$1" scope global
    elif [ -n "$2" ]; then
        source_towards "$2"
    else
        arrival=$(echo "${SSH_CONNECTION:-}" | cut -d ' ' -f 3)
        case $arrival in "" | 127.* | *:*) source_towards 192.0.2.1 ;; esac
        echo "$arrival"
    fi
}

# Prints where ssh comes from, and all addresses of the interface that has the address $1.
arrival() {
    echo "client=$(echo "${SSH_CONNECTION:-}" | cut -d ' ' -f 1)"
    echo "addresses=$(bare_addresses dev "$(device_of "$1")" scope global | xargs)"
}

# Tries the TCP port $2 at $1.
connect() {
    # bash shows errno only as text. firewalld's rejections look like a missing route.
    error=$(timeout 8 bash -c ': <"/dev/tcp/$0/$1"' "$1" "$2" 2>&1) && echo open && return
    case $error in *"Connection refused"*) echo refused ;; *) echo filtered ;; esac
}

# Keeps edited configuration files. Exits with 75 while another apt runs, as on a new server: apt
# itself waits only for dpkg's lock, and has one status for all errors.
apt_get() {
    # Finishes an interrupted run. If it cannot, apt says why.
    dpkg --force-confold --configure --pending >&2 || true
    log=$(apt-get --yes --quiet --no-remove -o DPkg::Lock::Timeout=60 \
        -o Dpkg::Options::=--force-confold "$@" 2>&1 </dev/null) && status=0 || status=$?
    printf '%s\n' "$log" >&2
    case $log in *"E: Could not get lock"*) exit 75 ;; esac
    return $status
}

# The engine's default is to keep all output of a container.
rotate_logs() {
    settings=/etc/docker/daemon.json
    if [ ! -e $settings ]; then
        mkdir -p /etc/docker
        echo '{"log-driver": "json-file", "log-opts": {"max-size": "10m", "max-file": "3"}}' \
            >$settings
    elif ! grep -q '"log-driver"\|"max-size"' $settings; then
        echo no-rotation
    fi
}

# Installs what the package recommends. apt alone would skip that silently if it has no package
# lists, and would add docker.io to an engine that came without a package.
prepare() {
    # One broken repository need not matter.
    apt_get update || true
    if ! has dockerd; then
        rotate_logs
        apt_get install --install-recommends docker.io
        echo "engine=$(engine_version)"
    fi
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
