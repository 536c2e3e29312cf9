package lint

import (
	"slices"
	"strings"
	"testing"
)

// storageRoot stands for package storage itself in storageStages.
const storageRoot = "."

// storageStages lists the directories of internal/storage. A stage may import only the stages before it.
var storageStages = []string{
	"note", "source", "columns", "format", "index", "mapped", "discover", "cache", "scan", "heldout",
	storageRoot, "verify", "write",
}

// storageStage returns the directory of internal/storage that contains pkg, and whether there is one.
func storageStage(pkg string) (stage string, ok bool) {
	if pkg == "internal/storage" {
		return storageRoot, true
	}
	below, ok := strings.CutPrefix(pkg, "internal/storage/")
	stage, _, _ = strings.Cut(below, "/")
	return stage, ok
}

func TestStorageStagesImportInOneDirection(t *testing.T) {
	for _, s := range parseSources(t) {
		stage, ok := storageStage(s.pkg)
		if s.test || !ok {
			continue
		}
		position := slices.Index(storageStages, stage)
		if position < 0 {
			t.Errorf("%s is in no stage of storage <- move it into one of %v", s.path, storageStages)
			continue
		}
		for _, p := range s.imports() {
			if imported, ok := storageStage(strings.TrimPrefix(p, module)); ok && slices.Index(storageStages, imported) > position {
				t.Errorf("%s imports %s <- a stage of storage imports only earlier stages: %v", s.path, p, storageStages)
			}
		}
	}
}
