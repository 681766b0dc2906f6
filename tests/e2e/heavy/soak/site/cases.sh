# What a team does every day. Each function gets the number of the round.

export ORCH_BUILD_ENGINE=$ENGINE_HOST

# $1 is a directory for the repositories.
set_up() {
    for name in volumes swarm; do
        printf 'RESTIC_REPOSITORY=%s\nRESTIC_PASSWORD=%s\n' "$1/$name" $name >$name.env
    done
    orchctl secret create offsite volumes.env
    orchctl swarm update --snapshot-interval 100
    deploy 0
    orchctl swarm backup-schedule set --repository-file swarm.env --schedule @yearly --keep last=2
}

# Unused images and files stay for an hour, so there are only three versions of them.
deploy() {
    echo $(($1 % 3)) >static/page
    RELEASE=$1 COMMIT=$(($1 % 3)) orchctl compose -p site up --wait --build
}

back_up() {
    orchctl volume backup site_data
    orchctl swarm backup-schedule run
}

# A branch with a copy of the site's data comes, sleeps, wakes and goes.
branch() {
    cp -r . "../pr-$1" && cd "../pr-$1"
    COMMIT=pr-$1 orchctl compose up -d --build --data-from site --sleep-after 1h
    orchctl stack sleep "pr-$1"
    orchctl stack wake "pr-$1"
    orchctl compose down --all --yes
    rm -r "$PWD"
}
