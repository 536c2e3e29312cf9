package lint

import (
	"go/doc"
	"slices"
	"strings"
	"testing"
)

func TestPublicPackagesHaveAnExample(t *testing.T) {
	all := parseSources(t)
	examples := map[string][]string{}
	for _, s := range all {
		if s.test {
			for _, example := range doc.Examples(s.File) {
				examples[s.pkg] = append(examples[s.pkg], example.Name)
			}
		}
	}
	for _, s := range all {
		public := !s.test && s.Name.Name != "main" && !slices.Contains(strings.Split(s.pkg, "/"), "internal")
		if public && s.Doc != nil && len(examples[s.pkg]) == 0 {
			t.Errorf("package %s has no Example <- show what a user does first, in example_test.go", s.pkg)
		}
	}
	for _, name := range []string{"Open", "Own", "Mix", "Dataset_Split", "Dataset_Bucket", "Pipeline_From"} {
		if !slices.Contains(examples["pipeline"], name) {
			t.Errorf("package pipeline has no Example%s <- write one, since most programs start there", name)
		}
	}
}
