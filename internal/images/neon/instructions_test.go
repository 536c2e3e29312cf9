package neon

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestMacroEncodings checks that each macro in instructions.h encodes the instruction named in its comment. It
// assembles the macros and decodes them with Go's disassembler, which supports all NEON instructions. The test runs
// on any architecture.
func TestMacroEncodings(t *testing.T) {
	long.Test(t)
	header, err := os.ReadFile("instructions.h")
	if err != nil {
		t.Fatal(err)
	}
	macros := regexp.MustCompile(`(?m)^#define (\w+_\w+\(.*?\)) .*// (.*)$`).FindAllStringSubmatch(string(header), -1)
	if words := strings.Count(string(header), "(0x"); len(macros) != words {
		t.Fatalf("%d of %d macros name their instruction", len(macros), words)
	}
	source := "#include \"instructions.h\"\nTEXT ·all(SB), $0\n"
	var want []string
	for _, macro := range macros {
		// Together, the two sets of operands exercise every bit of the register numbers and the lane index.
		for _, o := range []struct{ d, n, m, i, s string }{{"21", "10", "7", "1", "3"}, {"10", "21", "24", "2", "8"}} {
			source += strings.NewReplacer("d", o.d, "n", o.n, "m", o.m, "i", o.i, "s", o.s).Replace(macro[1]) + "\n"
			operands := strings.NewReplacer("Vd", "v"+o.d, "Vn", "v"+o.n, "Vm", "v"+o.m, "[i]", "["+o.i+"]", "#s", "#"+o.s)
			want = append(want, operands.Replace(macro[2]))
		}
	}
	got := disassemble(t, source+"RET\n")
	if len(got) < len(want) {
		t.Fatalf("got the instructions %q, want %q", got, want)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("%s encodes %q, want %q", macros[i/2][1], got[i], want[i])
		}
	}
}

// disassemble assembles source for arm64, and returns its instructions in Arm's syntax.
func disassemble(t *testing.T, source string) (instructions []string) {
	needs.Program(t, "go")
	folder := t.TempDir()
	file, object := filepath.Join(folder, "all.s"), filepath.Join(folder, "all.o")
	if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	tool := func(arch string, args ...string) string {
		command := exec.Command("go", append([]string{"tool"}, args...)...)
		command.Env = append(os.Environ(), "GOARCH="+arch)
		output, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v\n%s", command, err, output)
		}
		return string(output)
	}
	tool("arm64", "asm", "-p", "neon", "-I", ".", "-o", object, file)
	for line := range strings.Lines(tool("", "objdump", "-gnu", object)) {
		if _, instruction, ok := strings.Cut(line, "// "); ok {
			instructions = append(instructions, strings.TrimSpace(instruction))
		}
	}
	return instructions
}
