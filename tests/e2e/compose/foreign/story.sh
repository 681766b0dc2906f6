# The laptop is linux/amd64, and the only node is linux/i686.

# says COMMAND TEXT...: the command succeeds, and prints each text.
says() {
    echo "\$ $1"
    output=$(eval "$1" 2>&1) || { echo "$output"; exit 1; }
    shift
    for text; do
        echo "$output" | grep -F -- "$text" || { echo "no '$text' in: $output"; exit 1; }
    done
}
override() { echo "services: {web: {$1}}" >compose.override.yaml; }

# As with Colima, only a context leads to the engine, and the current one is the cluster's.
own_orchd=$ORCH_HOST
unset DOCKER_HOST ORCH_HOST XDG_RUNTIME_DIR
export HOME=$PWD
rm /run/docker.sock
orchctl context create colima --docker "host=$ENGINE_HOST"
orchctl context create prod --docker host=ssh://root@n1
docker context use prod
yours="your engine at $ENGINE_HOST"
managers="the manager's engine at ssh://root@n1"

# An image from local development is built again, but only once.
docker -c colima compose build -q
says 'orchctl compose up -d' "Building with $yours, by default for the nodes' linux/i686"
says 'orchctl compose exec -T web /busybox echo running </dev/null' running
says '! orchctl compose up -d 2>&1 | grep -e Building -e Pushing'

override 'build: {platforms: [linux/amd64, linux/i686]}'
says 'orchctl compose build' 'Pushed foreign-web'
says "DOCKER_HOST=$own_orchd orchctl image push foreign-web" "from $yours"
says 'orchctl image ls' linux/i686

# The name stays with the usable image, and both hints work.
docker -c colima build -q -t foreign-web .
says '! orchctl image push foreign-web' 'docker build --platform linux/i686' 'platform: linux/i686'
says 'orchctl image ls' linux/i686
docker -c colima build -q -t foreign-web --platform linux/i686 .
says 'DOCKER_HOST=unix:///run/gone orchctl image push foreign-web' \
    'cannot use the Docker Engine at unix:///run/gone' "from $yours"
override 'platform: linux/i686'
says 'orchctl compose build' 'Pushed foreign-web'

says '! orchctl image push missing' "$yours or $managers"
says '! ORCH_BUILD_ENGINE=unix:///run/gone orchctl image push foreign-web' 'cannot use ORCH_BUILD'
says 'ORCH_BUILD_ENGINE=colima orchctl image push foreign-web' "from $yours"
mv busybox away
says '! orchctl compose build' 'set ORCH_BUILD_ENGINE=manager'
mv away busybox
says 'ORCH_BUILD_ENGINE=manager orchctl compose build' "Building with $managers" "from $managers"
