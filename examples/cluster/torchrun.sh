#!/bin/sh
# Train on 2 machines with 8 GPUs each. Run this on both. If a rank fails, torchrun
# starts all of them again, and they go on from the last checkpoint.
# Unless the machines share your home directory, set SHARDFEED_TOKEN to the same long
# random string on both.
exec torchrun --nnodes 2 --nproc-per-node 8 --max-restarts 3 \
	--rdzv-backend c10d --rdzv-endpoint node0:29400 --rdzv-id a \
	--no-python shardfeed train --device cuda --data shards --checkpoint runs/a --resume
