package gemm

import "github.com/shardfeed/shardfeed/internal/base/intmath"

// A Team runs tasks that each compute many matrix products, with one Multiplier for each thread. That suits products
// that are too small to divide among threads. A Team is not safe for concurrent use.
type Team struct {
	TileRows, TileCols int // the size of the tiles; see NewPanelTeam

	runner      *taskRunner
	multipliers []Multiplier // indexed by thread
}

// NewTeam returns a Team with the threads and the results of m. For OpenBLAS, which has its own threads, the Team has
// only one.
func NewTeam(m Multiplier) *Team {
	const tileRows, tileCols = 1, 64 // any size would do
	switch m := m.(type) {
	case *blockedGemm:
		return newTeam(tileRows, tileCols, len(m.workspaces), func() Multiplier { return newBlockedGemm(m.kernel, 1) })
	case goGemm:
		return newTeam(tileRows, tileCols, 1+len(m.helperFuncs), func() Multiplier { return goGemm{newTaskRunner(1)} })
	}
	return newTeam(tileRows, tileCols, 1, func() Multiplier { return m })
}

// NewPanelTeam is like NewTeam, for products so small that packing their operands would take much of the time. They
// must have the layout NN or TN, and N must equal TileCols. C and A need space for M rounded up to a multiple of
// TileRows, and the additional rows of C receive unspecified values.
//
// OpenBLAS packs the operands of every call, so an assembly kernel replaces it if the CPU supports one.
func NewPanelTeam(m Multiplier) *Team {
	kernels := supportedKernels()
	if _, isGo := m.(goGemm); isGo || len(kernels) == 0 {
		return NewTeam(m)
	}
	k := kernels[0]
	return newTeam(k.rows, k.cols, max(1, int(selectedThreads.Load())), func() Multiplier { return &panelGemm{k} })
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
func (t *Team) Run(threads, numTasks int, task func(index, thread int, m Multiplier)) {
	t.runner.runOn(threads, numTasks, func(_ *Product, index, thread int) { task(index, thread, t.multipliers[thread]) })
}

// panelGemm is a Multiplier for products in which B is a single panel. It copies nothing.
type panelGemm struct{ kernel }

func (g *panelGemm) Multiply(p Product) {
	aStride, aStep := p.K, 1
	if p.Layout == TN {
		aStride, aStep = 1, p.M
	}
	rows := intmath.RoundUp(p.M, g.rows)
	_, _, _ = p.C[rows*g.cols-1], p.A[(rows-1)*aStride+(p.K-1)*aStep], p.B[p.K*g.cols-1]
	for row := 0; row < rows; row += g.rows {
		g.assembly(&p.C[row*g.cols], &p.A[row*aStride], &p.B[0], g.cols, aStride, aStep, p.K, p.Mode == Accumulate)
	}
}
