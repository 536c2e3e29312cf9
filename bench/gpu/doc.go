// Command gpu measures the speed of copies to a GPU, how well they overlap with compute, and the
// speed of NCCL. The script bench/gpu.sh runs it. It needs the tag cuda:
//
//	go run -tags cuda ./bench/gpu
package main
