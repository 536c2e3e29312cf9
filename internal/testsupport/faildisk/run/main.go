// Command run reads a faildisk.Plan as JSON from its standard input, carries it out, and prints the faildisk.Report.
package main

import (
	"encoding/json"
	"errors"
	"log"
	"os"

	"github.com/shardfeed/shardfeed/internal/testsupport/faildisk"
)

func main() {
	var plan faildisk.Plan
	if err := json.NewDecoder(os.Stdin).Decode(&plan); err != nil {
		log.Fatal(err)
	}
	report, err := faildisk.Run(plan)
	report.Unsupported = errors.Is(err, faildisk.ErrUnsupported)
	if err != nil && !report.Unsupported {
		log.Fatal(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(report); err != nil {
		log.Fatal(err)
	}
}
