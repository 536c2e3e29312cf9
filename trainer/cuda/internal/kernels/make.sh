#!/usr/bin/env bash
# Compiles src/kernels.cu with NVIDIA's run-time compiler, which needs neither a GPU nor a driver. The results are
# PTX 7.8, which runs with drivers for CUDA 11.8 or later: float32.ptx on GPUs from the V100 on, and bfloat16.ptx from
# the A100 on. NVIDIA's assembler checks them.
#
# With --check, it changes nothing, and fails if the committed files aren't those results.
set -euo pipefail
cd "$(dirname "$0")"
export LC_ALL=C
nvidia=$(../../../../.ci/install.sh nvidia)
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

# compile prints the PTX for the given options of the compiler.
compile() {
	echo "// Made by make.sh from src, sha256 $(cat src/* | sha256sum | cut -d' ' -f1)"
	python3 - "$nvidia" "$@" <<'END'
import ctypes, glob, sys

rtc = ctypes.CDLL(glob.glob(sys.argv[1] + "/cuda_nvrtc/lib/libnvrtc.so.11*")[0])

def text(size, get, program):
    n = ctypes.c_size_t()
    size(program, ctypes.byref(n))
    buffer = ctypes.create_string_buffer(n.value)
    get(program, buffer)
    return buffer.value.decode()

program = ctypes.c_void_p()
rtc.nvrtcCreateProgram(ctypes.byref(program), open("src/kernels.cu", "rb").read(), b"kernels.cu", 0, None, None)
options = [option.encode() for option in sys.argv[2:]]
failed = rtc.nvrtcCompileProgram(program, len(options), (ctypes.c_char_p * len(options))(*options))
log = text(rtc.nvrtcGetProgramLogSize, rtc.nvrtcGetProgramLog, program)
if log.strip():
    print(log, file=sys.stderr)
if failed:
    sys.exit("kernels.cu doesn't compile")
print(text(rtc.nvrtcGetPTXSize, rtc.nvrtcGetPTX, program), end="")
END
}

for variant in "float32.ptx 0 70" "bfloat16.ptx 1 80"; do
	read -r file bf16 oldest <<<"$variant"
	compile --std=c++17 -Isrc -DBF16="$bf16" --gpu-architecture="compute_$oldest" >"$tmp/$file"
	if [ "${1:-}" != --check ]; then
		cp "$tmp/$file" .
	elif ! diff "$file" "$tmp/$file"; then
		echo "$file differs from what src compiles to: run $0" >&2
		exit 1
	fi
	for gpu in 70 80 90 120; do
		[ "$gpu" -lt "$oldest" ] || "$nvidia/cuda_nvcc/bin/ptxas" --warn-on-spills --warning-as-error -arch="sm_$gpu" -o "$tmp/kernels.cubin" "$file"
	done
done
