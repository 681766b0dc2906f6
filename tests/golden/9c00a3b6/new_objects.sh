# Read by fill.sh: what this release stores and the fifth one did not. The project `legacy` stays as 0.5.0
# has deployed it.
notes() { (cd "$out/notes" && DOCKER_CONFIG=/var/cache/orchd-lab/compose/usr/libexec/docker "$orchctl" compose "$@"); }

# Two deployments, and a restore to the first one that can be undone.
notes -p notes up --wait --backup '0 3 1 1 *' --backup-to kept
notes -p notes backup --name before-migration
(export VERSION=2 && notes -p notes up --wait)
notes -p notes restore before-migration --with-deployment --yes
notes -p notes-branch up --wait --data-from notes
notes -p notes-stopped up --wait
notes -p notes-stopped stop
notes -p notes-asleep up --wait --sleep-after 1h
"$orchctl" stack sleep notes-asleep
notes -p notes-removed up --wait
notes -p notes-removed down

. "$(dirname "$new_objects")/../a1800206/new_objects.sh"
