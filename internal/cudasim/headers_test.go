package cudasim_test

import (
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var nvidiaFolder = flag.String("nvidia", "", "the folder of NVIDIA's packages, which `.ci/install.sh nvidia` prints")

// prelude defines the C++ macros and templates that the generated assertions use to inspect the parameters of
// NVIDIA's functions.
const prelude = `
#include <cstddef>
#include <string_view>
#include <tuple>
#include <cublas_v2.h>
#include <cuda.h>
#include <cudnn.h>
#include <nccl.h>

template <class R, class... A> std::tuple<A...> parameters(R (*)(A...));
// In C++, cublasGemmEx has a second overload. This selects the one that the library exports, or fails to compile.
#define GEMM_EX cublasHandle_t, cublasOperation_t, cublasOperation_t, int, int, int, const void *, \
	const void *, cudaDataType, int, const void *, cudaDataType, int, const void *, void *, cudaDataType, int, \
	cublasComputeType_t, cublasGemmAlgo_t
std::tuple<GEMM_EX> parameters(cublasStatus_t (*)(GEMM_EX));
#define QUOTE(f) #f
#define SYMBOL(f) std::string_view(QUOTE(f))
#define COUNT(f) std::tuple_size_v<decltype(parameters(f))>
#define PARAMETER(f, i) std::tuple_element_t<i, decltype(parameters(f))>

// A call by name passes only what fits an integer register.
template <class T> constexpr bool is_word = std::is_scalar_v<T> && !std::is_floating_point_v<T>;

// A buffer of bytes may have any size.
template <class T, size_t size> constexpr bool points_to() {
	using To = std::remove_cv_t<std::remove_pointer_t<T>>;
	if constexpr (std::is_void_v<To> || std::is_same_v<To, char>) return true;
	else return std::is_pointer_v<T> && sizeof(To) == size;
}
`

var (
	nvidiaName = regexp.MustCompile(`^(((cu|cublas|cudnn|nccl)[A-Z]|(CU|CUDA|CUBLAS|CUDNN)_)\w+|M(AJ|IN)OR_VERSION)$`)
	callByName = regexp.MustCompile(`\b(Call|call|invoke|Text)$`)
	goSizes    = types.SizesFor("gc", "amd64")
)

// assertions accumulates C++ static_assert statements that compile only if the Go bindings match NVIDIA's headers.
type assertions struct {
	strings.Builder
	files *token.FileSet
	info  *types.Info
}

// unsafeOnlyImporter is a types.Importer that resolves only package unsafe. Other imports need not be loaded, because
// the test only needs the sizes of variables declared in the package being checked.
type unsafeOnlyImporter struct{}

func (unsafeOnlyImporter) Import(path string) (*types.Package, error) {
	if path == "unsafe" {
		return types.Unsafe, nil
	}
	return nil, errors.ErrUnsupported
}

func (a *assertions) add(at ast.Node, format string, args ...any) {
	fmt.Fprintf(a, "static_assert(%s, %q);\n", fmt.Sprintf(format, args...), a.files.Position(at.Pos()))
}

func (a *assertions) addPackage(files ...*ast.File) {
	a.info = &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	config := types.Config{Importer: unsafeOnlyImporter{}, Error: func(error) {}}
	config.Check("", a.files, files, a.info)
	for _, file := range files {
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.ValueSpec:
				name := strings.TrimSpace(node.Comment.Text())
				if constant, ok := a.info.Defs[node.Names[0]].(*types.Const); ok && nvidiaName.MatchString(name) {
					a.add(node, "%s == %s", name, constant.Val())
				}
			case *ast.CallExpr:
				callee := types.ExprString(node.Fun)
				if name := nvidiaFunctionName(node, 0); name != "" && callByName.MatchString(callee) {
					a.addCall(node, name)
				} else if name := nvidiaFunctionName(node, 1); name != "" && strings.HasSuffix(callee, ".Bind") {
					a.addSignature(node, name)
				}
			}
		}
	}
}

// nvidiaFunctionName returns argument i of call if it is a string literal that names an NVIDIA function. Otherwise,
// it returns "".
func nvidiaFunctionName(call *ast.CallExpr, i int) string {
	if i >= len(call.Args) {
		return ""
	}
	if text, ok := call.Args[i].(*ast.BasicLit); ok {
		return nvidiaName.FindString(strings.Trim(text.Value, `"`))
	}
	return ""
}

func (a *assertions) addCall(call *ast.CallExpr, name string) {
	// The headers define cuMemAlloc as cuMemAlloc_v2. The library exports both symbols, with different parameters.
	a.add(call, "SYMBOL(%s) == %[1]q", name)
	a.add(call, "COUNT(%s) == %d", name, len(call.Args)-1)
	for i, argument := range call.Args[1:] {
		a.add(argument, "is_word<PARAMETER(%s, %d)>", name, i)
		for node := range ast.Preorder(argument) {
			if address, ok := node.(*ast.UnaryExpr); ok && address.Op == token.AND {
				if variable := a.info.TypeOf(address.X); variable != nil {
					a.add(argument, "points_to<PARAMETER(%s, %d), %d>()", name, i, goSizes.Sizeof(variable))
					a.addFields(argument, name, i, variable)
				}
			}
		}
	}
}

// addSignature handles a call of the form Bind(&function, name). It adds assertions that the Go function's parameters
// match the C declaration in number and size.
func (a *assertions) addSignature(call *ast.CallExpr, name string) {
	parameters := a.info.TypeOf(call.Args[0]).(*types.Pointer).Elem().(*types.Signature).Params()
	a.add(call, "COUNT(%s) == %d", name, parameters.Len())
	for i := range parameters.Len() {
		parameter := parameters.At(i).Type()
		a.add(call, "sizeof(PARAMETER(%s, %d)) == %d", name, i, goSizes.Sizeof(parameter))
		if pointer, ok := parameter.(*types.Pointer); ok {
			a.addFields(call, name, i, pointer.Elem())
		}
	}
}

// addFields adds assertions that each field of variable, if it is a struct, has the same offset and size as in the C
// struct that parameter i of the named function points to. The C struct may have additional fields at the end.
func (a *assertions) addFields(at ast.Node, name string, i int, variable types.Type) {
	record, ok := variable.Underlying().(*types.Struct)
	if !ok || record.NumFields() == 1 { // a struct with one field wraps a handle
		return
	}
	typeInC := fmt.Sprintf("std::remove_pointer_t<PARAMETER(%s, %d)>", name, i)
	var fields []*types.Var
	for field := range record.Fields() {
		fields = append(fields, field)
		offset := goSizes.Offsetsof(fields)[len(fields)-1]
		a.add(at, "offsetof(%s, %s) == %d", typeInC, field.Name(), offset)
		a.add(at, "sizeof(%s::%s) == %d", typeInC, field.Name(), goSizes.Sizeof(field.Type()))
	}
}

func (a *assertions) parse(t *testing.T, path string, source any) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(a.files, path, source, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func (a *assertions) compile() (string, error) {
	cmd := exec.Command("g++", "-std=c++23", "-w", "-fsyntax-only", "-fno-diagnostics-show-caret", "-x", "c++", "-")
	for _, name := range []string{"cuda_runtime", "cuda_nvcc", "cuda_cccl", "nccl", "cublas", "cudnn_jit"} {
		cmd.Args = append(cmd.Args, "-I"+filepath.Join(*nvidiaFolder, name, "include"))
	}
	cmd.Stdin = strings.NewReader(prelude + a.String())
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func newAssertions(t *testing.T) *assertions {
	t.Helper()
	if *nvidiaFolder == "" {
		t.Skip("it needs NVIDIA's headers: see the flag -nvidia")
	}
	return &assertions{files: token.NewFileSet()}
}

// The Go calls to the CUDA driver, NCCL, cuBLAS and cuDNN match the declarations in NVIDIA's headers, and so does
// every constant whose comment gives its NVIDIA name. The functions are looked up by name at run time, so no compiler
// checks these calls, and the simulator could contain the same mistake as the bindings.
func TestBindingsMatchNVIDIAHeaders(t *testing.T) {
	a := newAssertions(t)
	visit := func(folder string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		pkg, _ := build.ImportDir(folder, 0) // if the directory is not a Go package, GoFiles is empty
		var files []*ast.File
		for _, name := range pkg.GoFiles {
			files = append(files, a.parse(t, filepath.Join(folder, name), nil))
		}
		a.addPackage(files...)
		return nil
	}
	for _, root := range []string{"pinned/cuda", "trainer/cuda", "internal/platform/nvidia", "cmd/shardfeed/internal"} {
		if err := filepath.WalkDir(filepath.Join("../..", root), visit); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{
		"COUNT(cuLaunchKernel)", "COUNT(ncclAllReduce)", "COUNT(cublasCreate_v2)", "::blocking",
		"points_to<PARAMETER(cuMemAlloc_v2, 0)", "CU_STREAM_NON_BLOCKING ==", "ncclBfloat16 ==",
		"COUNT(cuGraphLaunch)", "COUNT(cudnnConvolutionBackwardFilter)", "::mathType", "CUDNN_FMA_MATH ==", "MAJOR_VERSION ==",
	} {
		if !strings.Contains(a.String(), want) {
			t.Errorf("no assertion has %q, so this test overlooks a part of the binding", want)
		}
	}
	t.Logf("%d assertions about %d calls", strings.Count(a.String(), "static_assert"), strings.Count(a.String(), "COUNT"))
	if out, err := a.compile(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestWrongBindingsFailToCompileAgainstHeaders(t *testing.T) {
	a := newAssertions(t)
	mistakes := []struct{ code, want string }{
		{`const half = 7 // ncclFloat16`, "mistake0.go"},
		{`lib.Call("cuEventRecord", 1)`, "mistake1.go"},
		{`var size int32; lib.Call("cuDeviceTotalMem_v2", &size, 0)`, "mistake2.go"},
		{`var f func(int32); lib.Bind(&f, "ncclCommAbort")`, "mistake3.go"},
		{`lib.Call("ncclCommInitRank", 0, 1, 2, 3)`, "mistake4.go"},
		{`lib.Call("cuMemFree", 0)`, "mistake5.go"},
		{`lib.Call("cublasNothing")`, "cublasNothing"},
		{`var result struct{ status, algo int32; time float32; memory uint64; determinism, mathType int32; reserved [3]int32 }
			lib.Call("cudnnGetConvolutionForwardAlgorithm_v7", 0, 0, 0, 0, 0, 1, 0, &result)`, "mistake7.go"},
	}
	for i, m := range mistakes {
		a.addPackage(a.parse(t, fmt.Sprintf("mistake%d.go", i), "package p\nfunc f() {\n"+m.code+"\n}"))
	}
	out, _ := a.compile()
	for _, m := range mistakes {
		if !strings.Contains(out, m.want) {
			t.Errorf("%s: no error has %q:\n%s", m.code, m.want, out)
		}
	}
}
