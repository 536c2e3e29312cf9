# shellcheck shell=bash
# How .ci/run runs its steps, and reports what it has skipped.

temp=$(mktemp -d)
touch "$temp"/{skipped,go.json,python.log,forking.log}

step() { echo "--- [$SECONDS s] $*" >&2; "$@"; }

# tests runs a command that ends with go test's arguments, and records what it skips.
tests() { step "${on_loopback[@]}" "$@" -json | tee -a "$temp/go.json" | "$temp/report"; }

# skip WHAT WHY notes a step that is left out.
skip() { echo "$1: $2" >>"$temp/skipped"; }

# required WHAT WHY is skip, but fails if CI is set.
required() {
	if [ -n "${CI:-}" ]; then
		echo "$1 must run in CI, but $2" >&2
		exit 1
	fi
	skip "$@"
}

# background starts a job in its own process group, which finish can end. Without
# set -m, the job would also ignore SIGINT, which tests send.
background() {
	set -m
	"$@" </dev/null &
	set +m
}

finish() {
	local status=$?
	set +e
	for job in $(jobs -pr); do kill -- "-$job"; done
	[ "$status" = 0 ] || skip "all later steps" "the gate has failed"
	echo "--- [$SECONDS s] skipped, and why:"
	{
		[ ! -s "$temp/go.json" ] || "$temp/report" -skipped <"$temp/go.json"
		sed -n 's/^SKIPPED //p' "$temp"/{python,forking}.log
		cat "$temp/skipped"
	} | grep . || echo nothing
	rm -rf "$temp"
	exit "$status"
}
trap finish EXIT

# choose_namespaces sets two prefixes of commands. Each does nothing if the system doesn't allow it.
choose_namespaces() {
	# on_loopback runs a command that other machines can't reach, and that can't reach them.
	on_loopback=(.ci/on-loopback)
	if ! "${on_loopback[@]}" true 2>/dev/null; then
		on_loopback=(env)
		skip "a network namespace for each step" "it needs root, unshare and ip"
	fi
	# in_memory runs a command with its own /dev/shm, since Go's tests look for leaks there. Its temporary
	# files go there too, which saves a fifth of the time. The plain pass of Go's tests uses the disk.
	in_memory=(unshare --mount sh -c 'mount -t tmpfs tmpfs /dev/shm && mkdir -m 1777 /dev/shm/tmp && TMPDIR=/dev/shm/tmp exec "$@"' sh)
	"${in_memory[@]}" true 2>/dev/null || in_memory=(env)
}

# By default, PyTorch's idle threads spin, and take the core of Go's tests.
pytest=(env -u GOGC OMP_WAIT_POLICY=passive "$python" -m pytest -q -rfEs --durations 10 -p no:cacheprovider)
