package lint

import (
	"go/ast"
	"go/parser"
	"regexp"
	"testing"
)

// mayMatchMessages lists the files of storage and the engine that may search the text of a message, with the reason.
var mayMatchMessages = map[string]string{
	"internal/storage/note/migrate.go":             "it recovers the kinds of stored notes",
	"internal/storage/note/limit.go":               "it groups warnings by their punctuation, whatever they say",
	"internal/storage/format/parquet/encrypted.go": "the Parquet library has no error type for an encrypted file",
}

var (
	searchFunction = regexp.MustCompile(`^(strings\.(Contains|HasPrefix|HasSuffix|Cut\w*|Index|LastIndex)|fmt\.Sscanf)$`)
	messageText    = regexp.MustCompile(`^(message|warning)$|\.(Error\(\)|Fault|Note)$|^(n|note)\.Text$`)
)

// findMessageMatches returns the calls below root that search a message for a literal or a named text.
func findMessageMatches(root ast.Node) (found []*ast.CallExpr) {
	for node := range ast.Preorder(root) {
		call, ok := node.(*ast.CallExpr)
		if !ok || len(call.Args) < 2 || !messageText.MatchString(formatNode(call.Args[0])) || !searchFunction.MatchString(formatNode(call.Fun)) {
			continue
		}
		switch sought := call.Args[1].(type) {
		case *ast.BasicLit:
			if sought.Value != `"shards: "` { // a prefix that must not be added twice
				found = append(found, call)
			}
		case *ast.Ident, *ast.SelectorExpr:
			found = append(found, call)
		}
	}
	return found
}

func TestCodeDoesNotMatchMessages(t *testing.T) {
	for _, s := range parseSources(t) {
		// Package source has to interpret the messages of servers and their libraries.
		isChecked := isWithin(s.pkg, "internal/storage", "internal/engine", "pipeline") && !isWithin(s.pkg, "internal/storage/source")
		if s.test || !isChecked || mayMatchMessages[s.path] != "" {
			continue
		}
		for _, call := range findMessageMatches(s.File) {
			t.Errorf("%v: the code matches the text of a message <- use a note.Kind, errors.Is or errors.AsType", fset.Position(call.Pos()))
		}
	}
}

func TestFindMessageMatches(t *testing.T) {
	for code, want := range map[string]int{
		`strings.Contains(err.Error(), "has no column")`: 1,
		`strings.HasSuffix(n.Text, advice)`:              1,
		`fmt.Sscanf(message, traits.Format, &column)`:    1,
		`strings.HasPrefix(name, "train")`:               0,
	} {
		expr, err := parser.ParseExpr(code)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(findMessageMatches(expr)); got != want {
			t.Errorf("%s has %d matches, want %d", code, got, want)
		}
	}
}
