//go:build unix && !race

package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// These types declare the Kubernetes manifest fields that the test reads.
type (
	manifest struct {
		Kind     string
		Metadata struct{ Name string }
		Spec     struct {
			jobSpec        `yaml:",inline"`
			ClusterIP      string `yaml:"clusterIP"`
			ReplicatedJobs []struct {
				Name     string
				Template struct{ Spec jobSpec }
			} `yaml:"replicatedJobs"`
			Trainer struct {
				container      `yaml:",inline"`
				NumNodes       int `yaml:"numNodes"`
				NumProcPerNode int `yaml:"numProcPerNode"`
			}
		}
	}
	jobSpec struct {
		CompletionMode           string `yaml:"completionMode"`
		Completions, Parallelism int
		Template                 struct {
			Spec struct {
				Subdomain  string
				Containers []container
			}
		}
	}
	container struct {
		Command []string
		Env     []struct{ Name, Value string }
	}
)

// readManifests parses a YAML file in examples/cluster and returns its Kubernetes manifests, keyed by kind.
func readManifests(t *testing.T, name string) map[string]manifest {
	all := map[string]manifest{}
	for d := yaml.NewDecoder(strings.NewReader(readClusterExample(t, name))); ; {
		var m manifest
		if err := d.Decode(&m); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		all[m.Kind] = m
	}
}

// TestKubernetesExamples runs each pod of the example manifests as a local process. The Job and JobSet examples must
// produce the same losses as an ordinary two-rank run.
func TestKubernetesExamples(t *testing.T) {
	long.Test(t)
	t.Parallel()
	files, err := filepath.Glob(filepath.Join("..", "..", "examples", "cluster", "*.yaml"))
	if err != nil || len(files) != 3 {
		t.Errorf("%v, %v: add the example to this test", files, err)
	}
	data := writeSmallDataset(t)
	want := mustTrain(t, data, "--nproc", "2")

	both := readManifests(t, "indexed-job.yaml")
	job, service := both["Job"], both["Service"]
	pods := job.Spec.Template.Spec
	if service.Metadata.Name != pods.Subdomain || service.Spec.ClusterIP != "None" || job.Spec.CompletionMode != "Indexed" {
		t.Errorf("the pods have no names: %+v", both)
	}
	set := readManifests(t, "jobset.yaml")["JobSet"]
	for _, c := range []struct {
		zero string // DNS name of pod 0
		spec jobSpec
	}{
		{job.Metadata.Name + "-0." + pods.Subdomain, job.Spec.jobSpec},
		{set.Metadata.Name + "-" + set.Spec.ReplicatedJobs[0].Name + "-0-0." + set.Metadata.Name, set.Spec.ReplicatedJobs[0].Template.Spec},
	} {
		dir, port := makeClusterWorkDir(t, data), fmt.Sprint(freeport.Port(t))
		outputs := make([]bytes.Buffer, c.spec.Completions)
		var running sync.WaitGroup
		for k := range outputs {
			pod := c.spec.Template.Spec.Containers[0]
			command := strings.Split(strings.ReplaceAll(strings.Join(pod.Command, "\n"), "/data/", dir+"/"), "\n")
			cmd := exec.Command(command[0], command[1:]...)
			cmd.Env = slices.Concat(os.Environ(), clusterEnv, []string{fmt.Sprint("SHARDFEED_EPOCHS=", epochs), fmt.Sprint("JOB_COMPLETION_INDEX=", k)})
			for _, v := range pod.Env {
				switch {
				case v.Name == "MASTER_ADDR" && v.Value == c.zero:
					v.Value = "127.0.0.1"
				case v.Name == "MASTER_PORT":
					v.Value = port
				case v.Name == "SHARDFEED_TOKEN" || v.Name == "SHARDFEED_RDZV_SECRET": // from a Kubernetes secret
					v.Value = "the secret of this job"
				}
				cmd.Env = append(cmd.Env, v.Name+"="+v.Value)
			}
			cmd.Stdout, cmd.Stderr = &outputs[k], &outputs[k]
			running.Go(func() {
				if err := cmd.Run(); err != nil {
					t.Errorf("pod %d: %v: %s", k, err, &outputs[k])
				}
			})
		}
		running.Wait()
		if got := parseTrainOutput(t, outputs[0].String()); !maps.Equal(got.losses, want.losses) || got.summary.World != c.spec.Parallelism {
			t.Errorf("%s: %d losses of %d ranks, which are not those of shardfeed launch", c.zero, len(got.losses), got.summary.World)
		}
	}

	// Kubeflow sets these variables. Multi-node training requires GPUs, so expect an error here.
	// TestMultiNodeGPUTraining covers the successful case with simulated GPUs.
	trainer := readManifests(t, "trainjob.yaml")["TrainJob"].Spec.Trainer
	env := []string{
		fmt.Sprint("PET_NNODES=", trainer.NumNodes), fmt.Sprint("PET_NPROC_PER_NODE=", trainer.NumProcPerNode), "PET_NODE_RANK=1", "JOB_COMPLETION_INDEX=1",
		"PET_MASTER_ADDR=train-node-0-0.train", "PET_MASTER_PORT=29400", "SHARDFEED_DEVICE=cpu",
	}
	if _, says, status := runShardfeed(t, env, trainer.Command[1:]...); status != 1 || !strings.Contains(says, "on 2 machines requires GPUs, but the CPU was selected") {
		t.Errorf("the pod of the TrainJob: status %d, %s", status, says)
	}
}
