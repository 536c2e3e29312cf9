package jsontext

import (
	"encoding/json"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestIsScalarAgreesWithEncodingJSON(t *testing.T) {
	tokens := []string{"true", "false", "null", "tru", "nulls", "-true", "-10.25e+10", "1.5e1.5"}
	var extend func(prefix string)
	extend = func(prefix string) {
		tokens = append(tokens, prefix)
		for _, c := range "01+-.eEt" {
			if len(prefix) < 5 {
				extend(prefix + string(c))
			}
		}
	}
	extend("")
	for _, token := range tokens {
		if got, want := isScalar(token), json.Valid([]byte(token)); got != want {
			t.Errorf("%q: got %t, want %t", token, got, want)
		}
	}
}
