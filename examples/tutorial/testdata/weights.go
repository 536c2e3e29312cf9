// Weights prints the first weights of the example's net as JSON, for golden.py.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/shardfeed/shardfeed/trainer/nn"
)

func main() {
	model := &nn.Classifier{Net: nn.CNN(3, 20, 20, 3)}
	weights := map[string][]float32{}
	for _, p := range model.Params() {
		p.Value.Host = make([]float32, p.Len())
		weights[p.Name] = p.Value.Host
	}
	if err := model.Init(0); err != nil {
		log.Fatal(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(weights); err != nil {
		log.Fatal(err)
	}
}
