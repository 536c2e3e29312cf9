package python_test

import (
	"fmt"

	"github.com/shardfeed/shardfeed/python"
)

func ExampleVersion() {
	fmt.Println("shardfeed", python.Version())
}
