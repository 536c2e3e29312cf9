#!/usr/bin/env bash
# Runs shardfeed doctor --gpus, either here or on a machine without Go.
#
#	bench/gpu.sh              run it here
#	bench/gpu.sh build DIR    put the command and this script into DIR
#	DIR/gpu.sh                run it on the machine that you have copied DIR to
#	bench/gpu.sh smoke        run it here, with the simulated driver
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)

case ${1:-run} in
build)
	mkdir -p "${2:?name the output directory}"
	CGO_ENABLED=0 go -C "$here" build -o "$(cd "$2" && pwd)/shardfeed" ../cmd/shardfeed
	cp "$0" "$2"
	;;
run | quick)
	[ ! -x "$here/shardfeed" ] || exec "$here/shardfeed" doctor --gpus
	go -C "$here" run ./gpu
	;;
smoke) "$here/../internal/cudasim/run" env CGO_ENABLED=0 "$here/gpu.sh" ;;
*) echo "usage: gpu.sh [run | build DIR | smoke]" >&2 && exit 2 ;;
esac
