package suite

import (
	"strings"
	"testing"
)

func TestChildRankUsesTheBatchSizeOfItsTask(t *testing.T) {
	if got := (task{Workload: "mnist", Batch: 6}).data().Batch; got != 6 {
		t.Errorf("the batch size is %d, want 6", got)
	}
}

func TestTrainingReadsTheBLASVariable(t *testing.T) {
	t.Setenv("SHARDFEED_BLAS", "no such library")
	if err := setBLASThreads(1); err == nil || !strings.Contains(err.Error(), "SHARDFEED_BLAS") {
		t.Errorf("got the error %v, want one that names the variable", err)
	}
}
