package nn

import "github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"

// This file divides a direct convolution among threads. A gemm.Multiplier divides each product, but that leaves
// unfolding and small products to one thread. So if there is enough work, each thread runs whole chunks instead. Both
// ways compute the same bits.

// convScratch holds the scratch matrices with which Conv2D computes a convolution as a matrix product: cols is the
// unfolded (im2col) input, and byChannel is the output or its gradient, with one row per channel.
type convScratch struct {
	cols, byChannel []float32
	regions         []inputRegion
}

// convScratches has one convScratch for each thread. During inference, all of a model's convolutions share them.
type convScratches []convScratch

func (s *convScratches) swap(other *convScratches) { *s, *other = *other, *s }

func (s *convScratches) grow(threads int) {
	for len(*s) < threads {
		*s = append(*s, convScratch{})
	}
}

// convWorker is one thread's view of a Conv2D.
type convWorker struct {
	*Conv2D
	*convScratch
	mul gemm.Multiplier
}

// soleWorker returns the worker for a pass that leaves the use of threads to mul.
func (l *Conv2D) soleWorker(mul gemm.Multiplier) convWorker {
	l.scratches.grow(1)
	return convWorker{l, &l.scratches[0], mul}
}

// threadsFor returns the number of threads that are worthwhile for the given number of output pixels.
func (l *Conv2D) threadsFor(pixels int) int {
	if l.directTeam == nil {
		l.directTeam = gemm.NewTeam(l.multiplier())
	}
	return l.directTeam.ThreadsFor(int64(pixels) * int64(l.Out) * int64(l.fanIn()))
}

// runTasks calls task for each index in [0, numTasks). threads must not exceed the result of threadsFor.
func (l *Conv2D) runTasks(threads, numTasks int, task func(w convWorker, index int)) {
	l.scratches.grow(threads)
	l.directTeam.Run(threads, numTasks, func(index, thread int, mul gemm.Multiplier) {
		task(convWorker{l, &l.scratches[thread], mul}, index)
	})
}

// forEachChunk calls do for each chunk of output, which is y or dy. Each group of chunksPerTask consecutive chunks runs
// in order, on one thread.
func (l *Conv2D) forEachChunk(mul gemm.Multiplier, output Matrix, chunksPerTask int, do func(convWorker, Matrix, convChunk)) {
	const minTasksPerThread = 4 // with fewer, the threads would often wait for the last one
	threads, numTasks := l.threadsFor(l.x.Rows*l.outputArea()), l.numChunks()/chunksPerTask
	if threads == 1 || numTasks < minTasksPerThread*threads {
		for chunk := range l.chunks {
			do(l.soleWorker(mul), output, chunk)
		}
		return
	}
	l.runTasks(threads, numTasks, func(w convWorker, task int) {
		for i := range chunksPerTask {
			do(w, output, l.chunk(task*chunksPerTask+i))
		}
	})
}

// addDirectGradient adds the gradient of the weight. Threads divide the output channels but never the chunks, so that
// the order of each sum is fixed. They all have to unfold the input, which pays off only if the products are too small
// to be divided.
func (l *Conv2D) addDirectGradient(dy Matrix) {
	const minChannelsPerThread = 32
	threads := min(l.threadsFor(l.x.Rows*l.outputArea()), l.Out/minChannelsPerThread)
	if threads <= l.threadsFor(l.chunk(0).pixels()) {
		l.soleWorker(l.multiplier()).addWeightGradient(dy, 0, l.Out)
		return
	}
	l.runTasks(threads, threads, func(w convWorker, i int) {
		w.addWeightGradient(dy, i*l.Out/threads, (i+1)*l.Out/threads)
	})
}
