#!/bin/sh
# Starts orchd-wireguard so that it ends with the test's thread, even if the test is killed.
exec setpriv --pdeathsig KILL "$(dirname "$0")/orchd-wireguard" "$@"
