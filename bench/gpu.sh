#!/usr/bin/env bash
# Runs benchmarks and tests on a machine with a GPU. That machine needs no Go.
#
#	bench/gpu.sh build DIR    build programs, tests and data into DIR
#	DIR/gpu.sh                run everything in DIR on the GPU machine (5 minutes)
#	bench/gpu.sh smoke        try both here, with the simulated driver
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

build() {
	local to root flags
	root=$(cd "$here/.." && pwd)
	mkdir -p "$1"
	to=$(cd "$1" && pwd)
	cd "$root"
	# With other flags than the tests have, Go would build all cgo packages again.
	flags=$(internal/cudasim/run --cgo)
	eval "$flags"
	go build -tags cuda -o "$to/shardfeed" ./cmd/shardfeed
	go build -tags cuda -o "$to/measure" ./bench/gpu
	for package in pinned/cuda pinned/cuda/inventory trainer/cuda/gpu trainer/cuda/internal/kernels trainer/cuda/nccl; do
		go test -tags cuda -c -o "$to/tests/$(basename $package).test" "./$package"
	done
	# A test of the kernels reads this file.
	cp trainer/cuda/internal/kernels/kernels.cu "$to/tests/"
	cp bench/gpu.sh "$to/"
	# Training writes MNIST to the cache, where run finds it.
	"$to/shardfeed" train --device cpu --nproc 1 --steps 1 --cache "$to/cache" --json >/dev/null
	du -sh "$to" >&2
}

title() { printf '\n=== %s\n' "$*"; }

# library prints the path of a library from one of NVIDIA's Python packages.
library() {
	find / -xdev -name "$1" -path '*nvidia*' 2>/dev/null | head -1
}

run() {
	local quick=${1:-} steps=400 mb=256 seconds=60 models="mlp cnn"
	if [ -n "$quick" ]; then steps=5 mb=16 seconds=600 models=mlp; fi # a simulated GPU is slow
	cd "$here"
	local data
	data=$(dirname "$(ls -d cache/*/train)")
	if [ -z "$quick" ]; then
		export SHARDFEED_NCCL=${SHARDFEED_NCCL:-$(library 'libnccl.so.2')} SHARDFEED_CUBLAS=${SHARDFEED_CUBLAS:-$(library 'libcublas.so.12')}
		[ -n "$SHARDFEED_NCCL" ] || unset SHARDFEED_NCCL
		[ -n "$SHARDFEED_CUBLAS" ] || unset SHARDFEED_CUBLAS
	fi
	title "machine"
	uname -srm
	nproc
	command -v nvidia-smi >/dev/null && nvidia-smi || true
	./shardfeed doctor
	title "copies, overlap, all-reduce"
	timeout 120 ./measure -mb $mb
	for model in $models; do
		for device in cuda cpu; do
			title "train --model $model --device $device, 1 rank"
			timeout $seconds ./shardfeed train --data "$data" --model $model --device $device --nproc 1 --steps $steps --json | tail -1
		done
	done
	title "tests"
	for t in tests/*.test; do
		(cd tests && timeout 120 "../$t" ${quick:+-test.run ^Example} -test.timeout 110s 2>&1 | tail -5 | sed "s|^|$(basename "$t"): |") || echo "$(basename "$t"): FAILED"
	done
}

case ${1:-run} in
build) build "${2:?name the output directory}" ;;
run) run ;;
smoke)
	to=$(mktemp -d)
	trap 'rm -rf "$to"' EXIT
	build "$to"
	"$here/../internal/cudasim/run" env SIM_DELAY_US=0 "$to/gpu.sh" quick
	;;
quick) run quick ;;
*) sed -n '2,/^set/s/^# \{0,1\}//p' "$0" >&2 && exit 2 ;;
esac
