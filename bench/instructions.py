"""Count the arm64 instructions a pixel of the image kernels, with NEON and without it.

    python3 bench/instructions.py ./internal/images ./internal/images/pixels

It needs go and qemu-aarch64, and runs each package's BenchmarkKernel once. qemu logs the instructions
of a block when it translates it, and the block's address each time that it runs it. The count covers
internal/images and the packages below it, memmove and memclr, while the benchmark's timer runs.
"""

import argparse
import os
import re
import subprocess
import tempfile
from collections.abc import Iterable

PIXELS = 224 * 32  # pixels processed by each case of BenchmarkKernel
START = "testing.(*B).loopSlowPath"  # called by b.Loop before the first iteration
STOP = "testing.(*B).StopTimer"
COUNTED = re.compile(r"internal/images(?!.*harshPixels)|runtime\.memmove|runtime\.memclrNoHeap")
OVERHEAD = 100  # The timer stops twice per case, with fewer than this many instructions between the two stops.


def logged_ranges(test: str) -> str:
    """Return the address ranges of the test binary's functions to log, formatted for qemu's -dfilter."""
    symbols = subprocess.check_output(["go", "tool", "nm", "-size", test], text=True)
    ranges = []
    for start, size, name in re.findall(r"^ *(\w+) +([1-9]\d*) [Tt] (.*)", symbols, re.MULTILINE):
        if name in (START, STOP) or COUNTED.search(name):
            ranges.append(f"0x{start}+{size}")
    return ",".join(ranges)


def parse_instruction_counts(log: Iterable[str]) -> list[int]:
    """Parse qemu's log, and return the number of instructions that each benchmark case executed."""
    blocks: dict[int, list[int]] = {}  # maps a block's start address to the addresses of its instructions
    block: list[int] = []
    counts = []
    timing = False
    total = 0
    for line in log:
        if line.startswith("IN:"):
            block = []
        elif line.startswith("0x"):
            block.append(int(line.split(":")[0], 16))
            blocks[block[0]] = block
        elif line.endswith(START + "\n"):
            timing = True
        elif line.endswith(STOP + "\n"):
            if total > OVERHEAD:
                counts.append(total)
            timing = False
            total = 0
        elif timing and line.startswith("Trace"):
            total += len(blocks[int(line.split("/")[1], 16)])
    return counts


def measure(test: str, cases: str, neon: bool) -> dict[str, float]:
    """Return the instructions per pixel of each benchmark case that matches the regular expression cases."""
    read, write = os.pipe()
    qemu = ["qemu-aarch64", "-d", "in_asm,exec,nochain", "-D", f"/dev/fd/{write}", "-dfilter", logged_ranges(test)]
    benchmark = [test, "-test.run=^$", f"-test.bench=^BenchmarkKernel$/({cases})", "-test.benchtime=1x", "-test.cpu=1"]
    debug = "asyncpreemptoff=1" if neon else "asyncpreemptoff=1,cpu.asimd=off"
    environment = {**os.environ, "GODEBUG": debug, "GOGC": "off"}
    with subprocess.Popen(
        qemu + benchmark, env=environment, pass_fds=[write], stdout=subprocess.PIPE, text=True
    ) as run:
        os.close(write)
        with open(read) as log:
            counts = parse_instruction_counts(log)
        output = run.communicate()[0]
    names = re.findall(r"^BenchmarkKernel/(\S+)", output, re.MULTILINE)
    if run.returncode != 0 or len(names) != len(counts):
        raise SystemExit(
            f"The benchmark failed or did not finish under qemu ({len(counts)} cases were logged). Benchmark "
            f"output:\n{output}"
        )
    return {name: count / PIXELS for name, count in zip(names, counts)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("packages", nargs="+", help="Go packages that have a BenchmarkKernel")
    parser.add_argument("--cases", default=".", help="a regular expression for the cases to count")
    arguments = parser.parse_args()
    print(f"{'kernel':22}{'NEON':>8}{'scalar':>8}{'ratio':>7}")
    for package in arguments.packages:
        with tempfile.TemporaryDirectory() as folder:
            test = os.path.join(folder, "test")
            environment = {**os.environ, "GOOS": "linux", "GOARCH": "arm64", "CGO_ENABLED": "0"}
            subprocess.run(["go", "test", "-c", "-o", test, package], env=environment, check=True)
            neon = measure(test, arguments.cases, neon=True)
            scalar = measure(test, arguments.cases, neon=False)
        for name in sorted(neon):
            print(f"{name:22}{neon[name]:8.2f}{scalar[name]:8.2f}{scalar[name] / neon[name]:7.1f}", flush=True)


if __name__ == "__main__":
    main()
