//go:build unix

package main

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/netns"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// clusterEnv contains environment variables that configure the scripts in examples/cluster with the same batch size,
// seed and learning rate as trainArgs.
var clusterEnv = []string{
	"SHARDFEED_JSON=true", "SHARDFEED_EPOCHS=20", fmt.Sprint("SHARDFEED_GLOBAL_BATCH=", globalBatch), "SHARDFEED_SEED=11", "SHARDFEED_LR=0.05",
	"SHARDFEED_CHECKPOINT_EVERY=3",
}

// openMPIEnv allows Open MPI's mpirun to run as root and to use the loopback interface, which it ignores by default.
var openMPIEnv = []string{"OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1", "OMPI_MCA_oob_tcp_if_include=lo", "OMPI_MCA_btl_tcp_if_include=lo"}

// makeClusterWorkDir creates a working directory for the cluster examples, in which "shards" is a symbolic link to
// dataDir.
func makeClusterWorkDir(t *testing.T, dataDir string) string {
	dir := t.TempDir()
	if err := os.Symlink(dataDir, filepath.Join(dir, "shards")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// readClusterExample reads a file from examples/cluster and adapts it to this machine by applying the old, new string
// pairs in replace. It fails the test if an old string is not found.
func readClusterExample(t *testing.T, name string, replace ...string) string {
	text, err := os.ReadFile(filepath.Join("..", "..", "examples", "cluster", name))
	if err != nil {
		t.Fatal(err)
	}
	for pair := range slices.Chunk(replace, 2) {
		if !strings.Contains(string(text), pair[0]) {
			t.Fatalf("%s doesn't contain %q", name, pair[0])
		}
		text = bytes.ReplaceAll(text, []byte(pair[0]), []byte(pair[1]))
	}
	// The examples are for GPUs, and these tests run on CPUs.
	return strings.NewReplacer(" --device cuda", "", " --device, cuda,", "").Replace(string(text))
}

// The train command runs under torchrun, Open MPI, MPICH and Slurm without launcher-specific flags. When one rank is
// killed, the other exits and reports it. After resuming, the losses match those of an uninterrupted run.
func TestClusterLaunchers(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("it takes long, above all with the race detector")
	}
	if !netns.Private(t) {
		return
	}
	data := writeSmallDataset(t)
	want := mustTrain(t, data, "--nproc", "2", "--epochs", "20")
	const program = " shardfeed train --data shards --checkpoint runs/a --resume"
	for _, c := range []struct {
		name string
		rank string // environment variable that contains the rank
		// start returns a shell script that starts two ranks, and its environment.
		start func(t *testing.T) (script string, env []string)
	}{
		{"torchrun", "RANK", func(t *testing.T) (script string, env []string) {
			// Use a long monitor interval. If torchrun polled just after the kill, it would stop rank 0 before rank 0
			// could report that rank 1 died.
			const options = " --nnodes 1 --nproc-per-node 2 --local-addr 127.0.0.1 --monitor-interval 3"
			return readClusterExample(t, "torchrun.sh", "torchrun --nnodes 2 --nproc-per-node 8", findTorchrun(t)+options, "node0:29400", freeport.Addr(t)), nil
		}},
		{"OpenMPI", "OMPI_COMM_WORLD_RANK", func(t *testing.T) (script string, env []string) {
			return readClusterExample(t, "mpirun.sh", "exec mpirun --host node0:8,node1:8", "exec "+lookPathOrSkip(t, "mpirun.openmpi")+" --host localhost:2"), openMPIEnv
		}},
		{"OpenMPI between machines", "OMPI_COMM_WORLD_RANK", func(t *testing.T) (script string, env []string) {
			if !withMPI {
				t.Skip("it needs -tags mpi")
			}
			host, _ := requireLoopbackHostname(t)
			// Make each rank believe that it is alone on its machine. It would then use all cores, and OpenBLAS rounds
			// differently with more threads.
			return readClusterExample(t, "mpirun.sh", "node0:8,node1:8", "localhost:2", "node0", host, "shardfeed train", "env OMP_NUM_THREADS=1 OMPI_COMM_WORLD_LOCAL_RANK=0 OMPI_COMM_WORLD_LOCAL_SIZE=1 shardfeed train"), openMPIEnv
		}},
		{"MPICH", "PMI_RANK", func(t *testing.T) (script string, env []string) {
			if portable.Enabled() { // only Linux can identify the job by its launcher's process
				host, port, _ := net.SplitHostPort(freeport.Addr(t))
				env = []string{"MASTER_ADDR=" + host, "MASTER_PORT=" + port}
			}
			return "exec " + lookPathOrSkip(t, "mpirun.mpich") + " -n 2" + program, env
		}},
		{"Slurm", "SLURM_PROCID", func(t *testing.T) (script string, env []string) {
			return "exec srun -N2 -n2" + program, startSlurm(t)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			script, env := c.start(t)
			env = append(env, "SHARDFEED_TOKEN=", "XDG_CONFIG_HOME="+t.TempDir()) // the ranks use the default secret
			dir, processes := makeClusterWorkDir(t, data), newProcessRegistry(t)
			run := func(more ...string) (*exec.Cmd, *outputWatcher) {
				cmd, out := exec.Command("sh", "-c", script), &outputWatcher{steps: make(chan struct{})}
				cmd.Dir, cmd.Stdout, cmd.Stderr = dir, out, &out.errors
				cmd.Env = slices.Concat(os.Environ(), clusterEnv, env, more, []string{processes.variable()})
				if err := cmd.Start(); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { cmd.Process.Kill() })
				return cmd, out
			}
			cmd, out := run(holdVariable + "=" + c.rank)
			ended := make(chan error, 1)
			go func() { ended <- cmd.Wait() }()
			select {
			case <-out.steps:
			case err := <-ended:
				if strings.Contains(out.errors.String(), "ImportError") {
					t.Skipf("PyTorch doesn't work: %s", &out.errors)
				}
				t.Fatalf("the run ended early: %v: %s", err, &out.errors)
			case <-time.After(time.Minute):
				t.Fatalf("no steps after a minute: %s", &out.errors)
			}
			killed := time.Now()
			ranks := slices.DeleteFunc(processes.running(), func(p process) bool { return p.Env[c.rank] == "" })
			for _, p := range ranks {
				if p.Env[c.rank] == "1" {
					syscall.Kill(p.PID, syscall.SIGKILL)
				}
			}
			if left := waitForExit(timeouts.Hang/2-time.Since(killed), ranks); len(left) > 0 {
				t.Fatalf("after rank 1 was killed there are still the processes %v: %s", left, &out.errors)
			}
			took := time.Since(killed)
			err := <-ended
			// MPICH kills the surviving ranks before they can report which rank died. Its own report does not always
			// identify the right process.
			if !strings.Contains(out.errors.String(), "rank 1 (") && c.name != "MPICH" {
				t.Errorf("the error output does not mention rank 1: %s", &out.errors)
			}
			steps, _, _ := strings.Cut(out.text.String(), "\n\n") // strip the message that MPICH appends
			got := parseTrainOutput(t, steps)
			if restarted := c.name == "torchrun"; restarted != (err == nil) {
				t.Fatalf("%v: %s", err, &out.errors)
			} else if !restarted {
				cmd, out := run()
				if err := cmd.Wait(); err != nil {
					t.Fatalf("%v: %s", err, &out.errors)
				}
				maps.Copy(got.losses, parseTrainOutput(t, out.text.String()).losses)
			}
			if !maps.Equal(got.losses, want.losses) {
				t.Errorf("the losses differ from those under shardfeed launch (got %d steps, want %d)", len(got.losses), len(want.losses))
			}
			t.Logf("all ranks had ended %v after rank 1 was killed", took.Round(time.Millisecond))
		})
	}
}

// A Slurm job that is about to reach its time limit saves a checkpoint and is requeued. Its samples and losses match
// those of an uninterrupted run.
func TestSlurmRequeue(t *testing.T) {
	long.Test(t)
	t.Parallel()
	if testing.Short() {
		t.Skip("it takes long, above all with the race detector")
	}
	lookPathOrSkip(t, "sbatch")
	if !netns.Private(t) {
		return
	}
	data := writeSmallDataset(t)
	dir, logs, wantLogs := makeClusterWorkDir(t, data), t.TempDir(), t.TempDir()
	env := slices.Concat(os.Environ(), clusterEnv, startSlurm(t), []string{"SHARDFEED_SAMPLES_LOG=" + logs, holdVariable + "=SLURM_PROCID"})
	slurm := func(command string, args ...string) string {
		cmd := exec.Command(command, args...)
		cmd.Dir, cmd.Env = dir, env
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v: %s", cmd, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	script := readClusterExample(t, "train.sbatch", "#SBATCH --gpus-per-node=8\n", "",
		"--ntasks-per-node=8", "--ntasks-per-node=1", "--cpus-per-task=8", "--cpus-per-task=2")
	if err := os.WriteFile(filepath.Join(dir, "job"), []byte(script), 0o666); err != nil {
		t.Fatal(err)
	}
	if out := slurm("srun", "-N2", "shardfeed", "doctor", "--ranks"); !strings.Contains(out, "connected   all 2, on ") {
		t.Errorf("the ranks failed to connect: %s", out)
	}
	job := slurm("sbatch", "--parsable", "--output=out", "job")
	// wait polls until the job's output or state contains text, and returns the output.
	wait := func(text string) string {
		began := time.Now()
		for {
			// Read the state before the output, so that the output of a completed job is not truncated.
			state := slurm("scontrol", "show", "job", job)
			out, _ := os.ReadFile(filepath.Join(dir, "out"))
			if strings.Contains(string(out)+state, text) {
				return string(out)
			}
			if strings.Contains(state, "JobState=FAILED") || time.Since(began) > time.Minute {
				t.Fatalf("no %q after %v:\n%s\n%s", text, time.Since(began), state, out)
			}
			<-time.After(20 * time.Millisecond)
		}
	}
	wait(`"epoch":0,"step":9`)
	slurm("scancel", "--batch", "--signal=USR1", job) // as Slurm does shortly before the time limit
	wait("JobState=PENDING")
	// Shorten Slurm's 2-minute requeue delay. A short delay is still needed: a job that starts in the same second in
	// which it was requeued fails, because Slurm treats its credential as revoked.
	slurm("scontrol", "update", "job="+job, "StartTime=now+2")
	out := wait("JobState=COMPLETED")
	if !strings.Contains(out, "training was stopped on request after update") || !strings.Contains(out, "resumed") {
		t.Errorf("no checkpoint was saved, or the run has not resumed:\n%s", out)
	}
	got := map[[2]int]float64{}
	for line := range strings.Lines(out) {
		if strings.HasPrefix(line, `{"epoch"`) {
			maps.Copy(got, parseTrainOutput(t, line).losses)
		}
	}
	want := mustTrain(t, data, "--nproc", "2", "--epochs", "20", "--samples-log", wantLogs)
	if !maps.Equal(got, want.losses) {
		t.Errorf("the losses differ from those of an uninterrupted run (got %d steps, want %d)", len(got), len(want.losses))
	}
	for rank := range 2 {
		name := fmt.Sprintf("rank-%d.txt", rank)
		samples, err := os.ReadFile(filepath.Join(logs, name))
		undisturbed, wantErr := os.ReadFile(filepath.Join(wantLogs, name))
		if err != nil || wantErr != nil || len(samples) == 0 || !bytes.Equal(samples, undisturbed) {
			t.Errorf("rank %d has trained on other samples than in an undisturbed run: %v, %v", rank, err, wantErr)
		}
	}
}

// outputWatcher captures the output of a training run, and closes its steps channel once it has received 10 lines.
type outputWatcher struct {
	text, errors bytes.Buffer
	steps        chan struct{}
	once         sync.Once
}

func (b *outputWatcher) Write(text []byte) (int, error) {
	b.text.Write(text)
	if bytes.Count(b.text.Bytes(), []byte("\n")) >= 10 {
		b.once.Do(func() { close(b.steps) })
	}
	return len(text), nil
}

// lookPathOrSkip returns the path of the named program, or skips the test if the program is not installed.
func lookPathOrSkip(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is not installed", name)
	}
	return path
}

// findTorchrun returns the path of torchrun in the same directory as $SHARDFEED_PYTHON, or skips the test if it is
// not installed.
func findTorchrun(t *testing.T) string {
	return lookPathOrSkip(t, filepath.Join(filepath.Dir(os.Getenv("SHARDFEED_PYTHON")), "torchrun"))
}

// requireLoopbackHostname returns this machine's host name and IP address. It skips the test unless the name resolves
// to a loopback address, because the test runs without any other network interface.
func requireLoopbackHostname(t *testing.T) (string, *net.IPAddr) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	address, err := net.ResolveIPAddr("ip4", host)
	if err != nil || !address.IP.IsLoopback() {
		t.Skipf("%s is not a name for loopback in /etc/hosts", host)
	}
	return host, address
}

// startSlurm runs a two-node Slurm cluster on this machine until the test finishes, and returns the environment
// variables that Slurm commands need. Slurm listens on all interfaces, so the test must first call netns.Private.
func startSlurm(t *testing.T) (env []string) {
	controller, daemon := lookPathOrSkip(t, "slurmctld"), lookPathOrSkip(t, "slurmd")
	who, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	host, address := requireLoopbackHostname(t)
	host, _, _ = strings.Cut(host, ".")
	dir := t.TempDir()
	// The nodes are named by loopback addresses, so that the ranks detect that they share a machine. Authentication
	// is disabled, because munge would need a dedicated user.
	file := filepath.Join(dir, "slurm.conf")
	text := fmt.Sprintf(`ClusterName=test
SlurmctldHost=%[1]s(%[7]s)
SlurmUser=%[2]s
SlurmdUser=%[2]s
AuthType=auth/none
CredType=cred/none
SlurmctldPort=%[3]d
SlurmctldPidFile=%[4]s/controller.pid
SlurmdPidFile=%[4]s/%%n.pid
SlurmdSpoolDir=%[4]s/%%n
StateSaveLocation=%[4]s
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SwitchType=switch/none
MpiDefault=none
SelectType=select/cons_tres
MailProg=/bin/true
SchedulerParameters=batch_sched_delay=0,sched_interval=1
NodeName=127.0.0.1 NodeHostname=%[1]s NodeAddr=%[7]s Port=%[5]d CPUs=2
NodeName=127.0.0.2 NodeHostname=%[1]s NodeAddr=%[7]s Port=%[6]d CPUs=2
PartitionName=all Nodes=127.0.0.1,127.0.0.2 Default=YES
`, host, who.Username, freeport.Port(t), dir, freeport.Port(t), freeport.Port(t), address)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{{controller, "-D", "-c", "-f", file}, {daemon, "-D", "-f", file, "-N", "127.0.0.1"}, {daemon, "-D", "-f", file, "-N", "127.0.0.2"}} {
		cmd := exec.Command(command[0], command[1:]...)
		var log bytes.Buffer
		cmd.Stdout, cmd.Stderr = &log, &log
		cmd.WaitDelay = time.Second
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			cmd.Process.Signal(syscall.SIGTERM)
			cmd.Wait()
			if t.Failed() {
				t.Logf("%v says\n%s", command, &log)
			}
		})
	}
	return []string{"SLURM_CONF=" + file}
}
