# shellcheck shell=bash
# The steps of .ci/run --quick, which take about 3 minutes on 2 cores once the caches are warm:
# the lint, the short tests of the core, and the tests of what has changed. They need no emulator.

# changed_files prints the files that differ from the commit at which this branch has left main,
# committed or not. If there are none, it prints those of the last commit.
changed_files() {
	local base
	base=$(git merge-base HEAD main || git merge-base HEAD origin/main || echo HEAD)
	{ git diff --name-only "$base" && git ls-files --others --exclude-standard; } | grep . ||
		git diff --name-only HEAD~1 HEAD
}

# with_parents prints the folders of the files on standard input, and all folders above them.
# A package in an internal folder is often tested only through its parent.
with_parents() {
	local path
	while IFS= read -r path; do
		while [[ $path == */* ]]; do
			path=${path%/*}
			echo "./$path"
		done
	done
}

unset CI # so that the tests of missing emulators and models are skipped
choose_namespaces
changed_files >"$temp/changed" 2>/dev/null || skip "the tests of changed files" "git can't tell which have changed"
skip "most tests" "they need .ci/run without --quick"

go list ./... | sed "s|^$(go list -m)|.|" >"$temp/packages"
mapfile -t go_tests < <(
	{
		printf '%s\n' ./internal/lint ./batch ./loader ./sampler ./pipeline
		with_parents <"$temp/changed"
	} | sort -u | grep -Fx -f "$temp/packages"
)
mapfile -t python_tests < <(
	{
		printf '%s\n' python/tests/test_{loader,dataloader,stream,write,packages}.py
		grep -Fx -f "$temp/changed" <(printf '%s\n' python/tests/test_*.py) || true
	} | sort -u
)

test_python() {
	if ! has_python; then
		skip "the tests of Python, ruff and mypy" "they need python3 with venv, and the packages in $packages"
		return
	fi
	step .ci/lint-python "$python"
	# The tests import the package from this tree, so nothing is installed.
	step "${on_loopback[@]}" "$@" env PYTHONPATH="$PWD/python" SHARDFEED_COMMAND="$temp/shardfeed" "${pytest[@]}" "${python_tests[@]}"
}

background install_python &>"$temp/pip.log"
installing_python=$!
step go build -o "$temp/" ./.ci/report ./cmd/shardfeed
wait "$installing_python" || tail "$temp/pip.log" >&2
if [ "${in_memory[0]}" = unshare ]; then # then Python's tests can run beside Go's
	background test_python "${in_memory[@]}" &>"$temp/python.log"
	testing_python=$!
else
	test_python | tee "$temp/python.log"
fi
step go vet "${go_tests[@]}"
tests go test -short "${go_tests[@]}"
if [ -n "${testing_python:-}" ]; then
	status=0
	step wait "$testing_python" || status=$?
	cat "$temp/python.log"
	exit "$status"
fi
