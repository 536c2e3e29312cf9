"""Runs one other system for shardfeed bench.

    run.py load NAME --data DIR --order FILE --batch N [--check N]
    run.py photos NAME --data DIR --order FILE --batch N [--check N] --part LEFT,TOP,RIGHT,BOTTOM --size HEIGHT,WIDTH
    run.py train NAME --data DIR --batch N --ranks N [--fixed]
    run.py resnet NAME --batch N --size HEIGHT,WIDTH
    run.py order NAME --samples N --seed N
    run.py reshuffle NAME --samples N --seed N --ranks N --batch N --cost COST
    run.py allreduce NAME --bytes N

It first finds the fastest setting. Then it prints a line with its version, the
setting, the seconds for one repetition, and the CRC-32 of the first samples:

    {"peer": "torch", "version": "2.15.0", "setting": "2 workers", "seconds": 0.003, "digest": "8f1d2c3b"}

For each line with a number N on standard input, it runs N repetitions and prints
{"seconds": …}. A repetition is a batch, a training step, an order or an
all-reduce. It is idle between lines, and ends at the end of the input. If
something fails, it prints {"error": …}.
"""

import argparse
import json
import os
import sys

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))  # for the package recipes

# Only answers go to standard output. Output of libraries goes to standard
# error.
lines = os.fdopen(os.dup(1), "w", buffering=1)

# These settings make all peers faster, some by a factor of 3.
#
# By default, the C library returns the memory of each batch to the system and
# gets the next one page by page. On a machine with few cores, OpenMP threads
# also compete with the workers of a peer.
TUNING = {
    "MALLOC_MMAP_THRESHOLD_": str(4 << 30),
    "MALLOC_TRIM_THRESHOLD_": str(8 << 30),
    "MALLOC_TOP_PAD_": str(256 << 20),
    "GLIBC_TUNABLES": "glibc.malloc.hugetlb=1",
    "OMP_NUM_THREADS": "1",
}


def answer(**fields):
    print(json.dumps(fields), file=lines)


def main():
    if not TUNING.items() <= os.environ.items():
        os.execve(sys.executable, [sys.executable, *sys.argv], os.environ | TUNING)  # the C library reads them at the start
    os.dup2(2, 1)
    parser = argparse.ArgumentParser()
    parser.add_argument("work", choices=["load", "photos", "train", "resnet", "order", "reshuffle", "allreduce"])
    parser.add_argument("peer")
    parser.add_argument("--data", help="directory of Arrow shards")
    parser.add_argument("--order", help="file with the samples to deliver, in order, as int64")
    parser.add_argument("--batch", type=int)
    parser.add_argument("--check", type=int, default=32, help="number of batches in the digest")
    parser.add_argument("--part", help="the part of each photo to use")
    parser.add_argument("--size", help="the size to which it is scaled")
    parser.add_argument("--ranks", type=int, default=1)
    parser.add_argument("--fixed", action="store_true", help="train on one batch, without a loader")
    parser.add_argument("--samples", type=int)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--bytes", type=int)
    parser.add_argument("--cost", help="see reshuffle.py")
    args = parser.parse_args()
    args.lines = lines
    try:
        if args.work == "load":
            import loaders as work
        elif args.work == "photos":
            import photos as work
        elif args.work == "train":
            import train as work
        elif args.work == "resnet":
            import resnet as work
        elif args.work == "order":
            import order as work
        elif args.work == "reshuffle":
            import reshuffle as work
        else:
            import allreduce as work
        run = work.start(args, answer)
        for line in sys.stdin:
            answer(seconds=run(int(line)))
    except Exception as e:
        answer(error=f"{type(e).__name__}: {e}")
        raise


if __name__ == "__main__":
    main()
