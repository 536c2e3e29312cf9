#!/bin/bash
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=8
#SBATCH --gpus-per-node=8
#SBATCH --cpus-per-task=8
#SBATCH --time=24:00:00
#SBATCH --requeue --open-mode=append
#SBATCH --signal=B:USR1@120

# Two minutes before the time is up, this script gets SIGUSR1. Then the ranks save
# a checkpoint, and the job goes back to the queue. It goes on from there, on any
# number of nodes.
trap 'kill -USR1 $!; wait $!; scontrol requeue $SLURM_JOB_ID' USR1

# Only processes that know the token can join the run.
export SHARDFEED_TOKEN=$(head -c 16 /dev/urandom | base64)

# Set --cpus-per-task above to a node's CPUs divided by its GPUs; the default is one.
# Some versions of srun do not inherit the option from sbatch.
# Slurm's own binding alternates between sockets, which puts half of the ranks far from their GPU.
srun --cpus-per-task="$SLURM_CPUS_PER_TASK" --cpu-bind=none \
	shardfeed train --device cuda --data shards --checkpoint runs/a --resume &
wait $!
