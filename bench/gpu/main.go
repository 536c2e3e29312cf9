// Command gpu runs "shardfeed doctor --gpus", which tests and benchmarks memory copies, kernels, NCCL and training.
// Run it from a checkout of the repository:
//
//	go run ./bench/gpu
package main

import (
	"flag"
	"log"
	"os"
	"os/exec"
)

func main() {
	flag.Int("gpu", 0, "ignored: all GPUs in CUDA_VISIBLE_DEVICES are tested")
	flag.Int("mb", 256, "ignored: the sizes of the copies are fixed")
	flag.Parse()
	flag.Visit(func(f *flag.Flag) { log.Printf("-%s is %s", f.Name, f.Usage) })
	doctor := exec.Command("go", "run", "github.com/shardfeed/shardfeed/cmd/shardfeed", "doctor", "--gpus")
	doctor.Stdout = os.Stdout
	doctor.Stderr = os.Stderr
	if err := doctor.Run(); err != nil {
		log.Fatal(err)
	}
}
