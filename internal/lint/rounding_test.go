package lint

import (
	"flag"
	"go/ast"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A seed must produce the same rows and values on every architecture. Two features of Go can silently break that. On
// arm64, the compiler fuses a multiplication with an addition, even across statements and inlined calls, so the
// result is rounded once instead of twice. And the low bits returned by functions such as math.Exp depend on the
// architecture. The tests in this file detect both.

var fused = flag.Bool("fused", false, "compile the module for arm64, and look for fused arithmetic")

// mayDiffer lists the directories whose floating-point results may depend on the architecture. They contain
// measurements, charts, reports, synthetic data and model arithmetic.
var mayDiffer = []string{
	"bench", "internal/measuring", "examples", "internal/waiting/pace", "trainer",
	"cmd/shardfeed/internal/bench", "cmd/shardfeed/internal/chart", "cmd/shardfeed/internal/sample", "cmd/shardfeed/internal/train",
}

// allowlist maps functions, written as "directory:name", to the reason why architecture-dependent rounding is
// harmless in them.
type allowlist map[string]string

var mayFuse = allowlist{
	"internal/torchrand/normal:fma":                     "the product is exact",
	"loader:Add":                                        "it computes statistics",
	"internal/engine/stream:hasMuchLowerExactYield":     "it only decides about a warning",
	"internal/engine/stream:hasMuchLowerEstimatedYield": "it only decides about a warning",
	"internal/images:hamming":                           "setExact reports a weight that depends on the last bits",
	"internal/images:lanczos":                           "as hamming",
	"internal/images:sinc":                              "as hamming",
	"internal/images/pixels:mulAdd32":                   "it follows Pillow",
}

var mayUseInexactMath = allowlist{
	"internal/torchrand/normal:fillSmall": "the values are rounded to float32",
	"internal/images:RandomWithin":        "the sizes are rounded to whole pixels",
	"internal/images:hamming":             "setExact reports a weight that depends on the last bits",
	"shards/images/augment:sampleBoxSize": "it has a doubt if a box depends on the last bit",
	"shards/images/augment:ratioBounds":   "as sampleBoxSize",
}

func requiresPortableRounding(s sourceFile) bool {
	return !s.test && !slices.ContainsFunc(mayDiffer, func(folder string) bool { return strings.HasPrefix(s.pkg+"/", folder+"/") })
}

// coversLine reports whether the given line of s is inside an allowlisted function.
func (e allowlist) coversLine(s sourceFile, line int) bool {
	for _, declaration := range s.Decls {
		function, ok := declaration.(*ast.FuncDecl)
		if ok && fset.Position(function.Pos()).Line <= line && line <= fset.Position(function.End()).Line {
			return e[s.pkg+":"+function.Name.Name] != ""
		}
	}
	return false
}

var (
	// inexactMath matches the functions of package math whose results aren't correctly rounded.
	inexactMath = regexp.MustCompile(`^(A?(?i:sin|cos|tan)h?|Atan2|Cbrt|Erf.*|Exp.*|Gamma|Hypot|[JY][01n]|Lgamma|Log(10|1p|2)?|Pow|Sincos)$`)
	// inexactDraws lists the math/rand functions and methods that call inexact math functions.
	inexactDraws = []string{"ExpFloat64", "NewZipf", "NormFloat64"}
)

func TestNoArchitectureDependentMath(t *testing.T) {
	found := 0
	for _, s := range parseSources(t) {
		if !requiresPortableRounding(s) {
			continue
		}
		ast.Inspect(s.File, func(node ast.Node) bool {
			selector, ok := node.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			name := selector.Sel.Name
			owner, _ := selector.X.(*ast.Ident)
			isInexact := owner != nil && owner.Name == "math" && inexactMath.MatchString(name)
			if !isInexact && !slices.Contains(inexactDraws, name) {
				return true
			}
			found++
			if line := fset.Position(node.Pos()).Line; !mayUseInexactMath.coversLine(s, line) {
				t.Errorf("%s:%d: the last bits of %s depend on the processor: do without it, or say in mayUseInexactMath why they don't matter", s.path, line, name)
			}
			return true
		})
	}
	if found == 0 {
		t.Error("no such function was found, not even in sampleBoxSize: the test is broken")
	}
}

// fusion matches the line that the compiler prints for each fused multiply-add. For inlined code, the line lists
// several positions, and the last one is the addition.
var fusion = regexp.MustCompile(`(?m)^fmahash triggered (?:.* )?` + regexp.QuoteMeta(module) + `(\S+\.go):(\d+):\d+ [01]+$`)

func TestNoFusedArithmetic(t *testing.T) {
	if !*fused {
		t.Skip("it is slow: go test ./internal/lint -run Fused -fused")
	}
	byPath := map[string]sourceFile{}
	arguments := []string{"build", "-trimpath", "-gcflags=-d=fmahash=vy"}
	for _, s := range parseSources(t) {
		byPath[s.path] = s
		if pkg := path.Join(module, s.pkg); requiresPortableRounding(s) && !s.hasBuildConstraint() && !slices.Contains(arguments, pkg) {
			arguments = append(arguments, pkg)
		}
	}
	build := exec.Command("go", arguments...)
	build.Env = append(os.Environ(), "GOOS=linux", "GOARCH=arm64", "CGO_ENABLED=0")
	output, err := build.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	seen := map[string]bool{}
	for _, match := range fusion.FindAllStringSubmatch(string(output), -1) {
		place := match[1] + ":" + match[2]
		line, _ := strconv.Atoi(match[2]) // the group matches only digits
		if s := byPath[match[1]]; !seen[place] && requiresPortableRounding(s) && !mayFuse.coversLine(s, line) {
			t.Errorf("%s: arm64 fuses a product with this sum: round the product first, as in float64(x*y) + z", place)
		}
		seen[place] = true
	}
	if len(seen) == 0 {
		t.Errorf("this test is broken: the compiler's output should list the fused product in mulAdd32, and lists none: %s", output)
	}
}
