package main

import (
	"os"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMain(m *testing.M) {
	if os.Getenv("MIXTURE_JOB") != "" { // the test binary was re-executed as one of the ranks
		main()
		return
	}
	m.Run()
}

func Example() {
	main()
	// Output: killed 2 ranks after step 17, resumed on 3: all 614400 tokens are the same
}
