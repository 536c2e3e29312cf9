#!/usr/bin/env bash
# Compares shardfeed's all-reduce with MPI_Allreduce across two simulated machines. The machines are network
# namespaces, so this requires root, iproute2 and OpenMPI. The argument is the number of ranks per machine.
set -euo pipefail
cd "$(dirname "$0")/.."
each=${1:-1}
dir=$(mktemp -d)
node0=shardfeed-$$-0 node1=shardfeed-$$-1
trap 'ip netns del $node0; ip netns del $node1; rm -r "$dir"' EXIT
CGO_ENABLED=1 CC=mpicc go test -c -tags mpi -o "$dir/ranks" ./trainer/ranks/mpi

ip netns add $node0
ip netns add $node1
ip link add eth0 netns $node0 type veth peer name eth0 netns $node1
for i in 0 1; do
	node=node$i
	ip -n "${!node}" addr add 10.0.0.$((i + 1))/24 dev eth0
	ip -n "${!node}" link set lo up
	ip -n "${!node}" link set eth0 up
done
# The script "on" runs a command on a simulated machine, with the host name set to the machine's address.
cat >"$dir/on" <<'END'
#!/bin/sh
exec ip netns exec "$1" unshare --uts sh -c 'hostname "$2" && shift 2 && exec "$@"' sh "$@"
END
# mpirun uses this script in place of ssh to start its daemon on the second machine. If the script were named ssh,
# mpirun would pass it extra options.
printf '#!/bin/sh\nshift\nexec "%s/on" %s 10.0.0.2 sh -c "$*"\n' "$dir" $node1 >"$dir/start"
chmod +x "$dir/on" "$dir/start"

# Without mpi_yield_when_idle, MPI_Allreduce takes CPU time away from the other ranks when there are few cores.
export OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 OMPI_MCA_mpi_yield_when_idle=1
"$dir/on" $node0 10.0.0.1 mpirun --mca plm_rsh_agent "$dir/start" --mca btl_tcp_if_include eth0 --mca oob_tcp_if_include eth0 \
	--bind-to none --host "10.0.0.1:$each,10.0.0.2:$each" \
	-x MPI_TEST_PROGRAM=bench -x MPI_TEST_DIR="$dir" -x MPI_TEST_LOCAL_SIZE="$each" "$dir/ranks"
