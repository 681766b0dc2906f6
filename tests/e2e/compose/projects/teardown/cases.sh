# The lives of branches, as CI has them: with a deployer's token.

has() { grep -q -- "$1" said || { echo "no \"$1\" in:" && cat said && false; }; }
lacks() { ! grep -- "$1" said; }
says() { text=$1 && shift && { "$@" >said 2>&1 || { cat said && false; }; } && has "$text"; }
refuses() { text=$1 && shift && ! "$@" >said 2>&1 </dev/null && has "$text"; }

# As on a runner.
export ORCH_BUILD_ENGINE=$ENGINE_HOST

ci() { orchctl -c ci "$@"; }
up() { ci compose -p "$1" up -d --build --sleep-after 1h; }
# Without the files.
remove() { (cd / && ci compose -p "$1" down --all --yes); }

set_up() {
    orchctl api enable
    orchctl token create ci --role deployer --stack 'pr-*' --context-file ci.context >/dev/null
    orchctl context import ci ci.context
}

break_branch() {
    COMMIT=broken refuses "$1_web" ci compose -p "$1" up --wait --build
}

# The branch with this number comes and goes.
live() {
    name=pr-$1
    up $name
    case $(($1 % 10)) in
    0) COMMIT=2 up $name && COMMIT=3 TAG=3 up $name ;;
    1) break_branch $name ;;
    2) ci stack sleep $name && ci stack wake $name && ci stack sleep $name ;;
    3) ci compose -p $name down ;;
    4) ci compose -p $name down -v ;;
    5 | 6) ci stack sleep $name ;;
    esac || return
    remove $name
}

lists_and_asks() {
    up pr-a
    COMMIT=2 TAG=2 up pr-a
    TAG=unused ci compose -p pr-a build
    break_branch pr-a
    says 'Would remove' ci compose -p pr-a --dry-run down --all
    refuses 'add --yes' ci compose -p pr-a down --all
    for line in 'service pr-a_web' 'volume pr-a_.*uploads' 'image pr-a-web:2' 'image pr-a-web:unused'; do
        has "^  $line"
    done
    refuses 'cannot be used' ci compose -p pr-a down --all web
    refuses staging remove staging
    ci compose -p pr-a down -v
    echo y | says 'Removed volume pr-a_.*uploads' ci compose -p pr-a down --all
    remove pr-a
    says 'Nothing found' remove pr-unknown
}

spares_what_others_use() {
    up pr-b
    orchctl service create -d --name other --label com.docker.stack.namespace=reports \
        --replicas 0 --mount src=pr-b_data,dst=/data pr-b-web
    says 'Keeping volume pr-b_data: another' remove pr-b
    has 'Keeping image pr-b-web:latest: another'
    orchctl service rm other
    says 'Removed volume pr-b_data' remove pr-b
}

prunes_by_name() {
    up pr-c
    orchctl compose -p staging up -d --sleep-after 1h
    orchctl stack sleep pr-c staging
    node=$(orchctl service ps --format '{{.Node}}' pr-c_web)
    says "pr-c_data *would move from $node" orchctl plan drain $node
    # This leaves an old copy.
    orchctl volume move pr-c_data
    prune='orchctl stack prune --asleep 1s --volumes --images'
    refuses 'expected a stack' $prune ''
    says 'volume staging_data' $prune --dry-run --force
    says 'Removed volume pr-c_data on n1' $prune --force 'pr-*'
    has 'Removed volume pr-c_data on n2'
    lacks staging
    docker image rm pr-c-web
    says 'Removed volume staging_data' orchctl compose -p staging down --all --yes
}
