package gemm

// A Team runs tasks that each compute many small matrix products. Such products are too small to divide among
// threads, and packing their operands would take much of the time. So a Team divides the tasks instead, and requires
// operands that a kernel can use in place.
//
// A Team is not safe for concurrent use.
type Team struct {
	TileRows, TileCols int // the size of the tiles in which the products are computed

	runner      *taskRunner
	multipliers []Multiplier // indexed by thread
}

// NewTeam returns a Team with the number of threads that was passed to Use. It rounds like m, except that it replaces
// OpenBLAS, which packs the operands of every call, with an assembly kernel if the CPU supports one.
func NewTeam(m Multiplier) *Team {
	const colsWithoutKernel = 64
	threads := max(1, int(selectedThreads.Load()))
	if _, isGo := m.(goGemm); isGo {
		return newTeam(1, colsWithoutKernel, threads, func() Multiplier { return goGemm{newTaskRunner(1)} })
	}
	if kernels := supportedKernels(); len(kernels) > 0 {
		return newKernelTeam(kernels[0], threads)
	}
	return newTeam(1, colsWithoutKernel, 1, func() Multiplier { return m }) // OpenBLAS has its own threads
}

func newKernelTeam(k kernel, threads int) *Team {
	return newTeam(k.rows, k.cols, threads, func() Multiplier { return &panelGemm{k} })
}

func newTeam(tileRows, tileCols, threads int, newMultiplier func() Multiplier) *Team {
	t := &Team{TileRows: tileRows, TileCols: tileCols, runner: newTaskRunner(threads)}
	for range threads {
		t.multipliers = append(t.multipliers, newMultiplier())
	}
	return t
}

// ThreadsFor returns the number of threads to use for the given number of scalar multiplications.
func (t *Team) ThreadsFor(work int64) int { return t.runner.threadsForWork(work) }

// Run calls task for each index in [0, numTasks), on at most the given number of threads, which must come from
// ThreadsFor. It waits for all calls to finish.
//
// Products for the task's Multiplier must have the layout NN or TN, and N must equal TileCols. C and A need space for
// M rounded up to a multiple of TileRows. The additional rows of C receive unspecified values.
func (t *Team) Run(threads, numTasks int, task func(index int, m Multiplier)) {
	t.runner.runOn(threads, numTasks, func(_ *Product, index, thread int) { task(index, t.multipliers[thread]) })
}

// panelGemm is a Multiplier for products in which B is a single panel. It copies nothing.
type panelGemm struct{ kernel }

func (g *panelGemm) Multiply(p Product) {
	aStride, aStep := p.K, 1
	if p.Layout == TN {
		aStride, aStep = 1, p.M
	}
	rows := roundUp(p.M, g.rows)
	_, _, _ = p.C[rows*g.cols-1], p.A[(rows-1)*aStride+(p.K-1)*aStep], p.B[p.K*g.cols-1]
	for row := 0; row < rows; row += g.rows {
		g.assembly(&p.C[row*g.cols], &p.A[row*aStride], &p.B[0], g.cols, aStride, aStep, p.K, p.Mode == Accumulate)
	}
}
