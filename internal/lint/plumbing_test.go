package lint

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// releasedPlumbing lists the exported names that were released, but are meant only for internal use. Never add one.
var releasedPlumbing = strings.Fields(`
	pipeline.Borrowed
	pipeline.Frames
	pipeline.Pipeline.AddStats
	pipeline.Pipeline.Buckets
	pipeline.Pipeline.Describe
	pipeline.Pipeline.DropsLast
	pipeline.Pipeline.FileOf
	pipeline.Pipeline.ForeignRows
	pipeline.Pipeline.Frames
	pipeline.Pipeline.ImageEpoch
	pipeline.Pipeline.Origin
	pipeline.Pipeline.ReadReplaced
	pipeline.Pipeline.Resolve
	pipeline.Pipeline.Snapshots
	pipeline.Pipeline.Sources
	pipeline.Pipeline.Stamp
	pipeline.Pipeline.Units
	pipeline.Rows.Head
	pipeline.Rows.LeaveOut
	pipeline.Stats.ImageAdvice
	sampler.Drawn
	sampler.Endless
	sampler.EndlessRank
	sampler.EndlessSource
	sampler.EndlessStage
	sampler.LaneRows
	shards.Declare
	shards.DeclaredInFiles
	shards.List
	shards.Listing
	shards.OpenExact
	shards.Stream.Known
	shards.Table.Footprint
	shards.Table.TypedReader
	shards.TypedReader
	shards/images.Replayer
	internal/storage/output.package
	internal/storage/typed.package
`)

func TestNoNewPlumbingIsExported(t *testing.T) {
	for _, s := range parseSources(t) {
		if s.test {
			continue
		}
		owners := commentOwners(s.File)
		for _, comment := range s.Comments {
			if !strings.Contains(strings.Join(strings.Fields(comment.Text()), " "), "shardfeed's own plumbing") {
				continue
			}
			if name := s.pkg + "." + owners[comment]; !slices.Contains(releasedPlumbing, name) {
				t.Errorf("%v: %s is marked as plumbing <- move it to an internal package, or make it a real part of the API", fset.Position(comment.Pos()), name)
			}
		}
	}
}

// commentOwners returns the name that each doc comment in file describes. The package comment has the name "package".
func commentOwners(file *ast.File) map[*ast.CommentGroup]string {
	owners := map[*ast.CommentGroup]string{file.Doc: "package"}
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.FuncDecl:
			owners[node.Doc] = node.Name.Name
			if node.Recv != nil {
				owners[node.Doc] = receiverTypeName(node) + "." + node.Name.Name
			}
		case *ast.GenDecl:
			for _, spec := range slices.Backward(node.Specs) { // so that the first name stands for a group
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					owners[node.Doc], owners[spec.Doc] = spec.Name.Name, spec.Name.Name
				case *ast.ValueSpec:
					owners[node.Doc], owners[spec.Doc] = spec.Names[0].Name, spec.Names[0].Name
				}
			}
		case *ast.Field:
			if len(node.Names) > 0 {
				owners[node.Doc] = node.Names[0].Name
			}
		}
	}
	return owners
}
