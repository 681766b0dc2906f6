# Runs every test binary of the image, prints the result on the console, and turns the machine off.
cd /tests || exit 1
status=0
for test in ./*; do
    # Most tests of single packets need connections that have been idle for minutes, and the clock
    # of the BPF programs begins at boot.
    while [ "${test#./bpf-}" != "$test" ] && [ "$(cut -d. -f1 /proc/uptime)" -lt "$uptime" ]; do
        sleep 1
    done
    echo "vm: $test"
    ORCH_BPF_OBJECT=/orch-bpf.o "$test" $filter 2>&1 || status=1
done
echo "vm: done with status $status, up for $(cut -d' ' -f1 /proc/uptime) s"
poweroff -f
