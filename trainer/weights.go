package trainer

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/trainer/internal/gpupanic"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// Load copies tensors into a model's parameters, like PyTorch's load_state_dict. Get
// the tensors from checkpoint.Load or checkpoint.ReadFile. Afterwards the model can
// predict without a group or an optimizer, and [New] keeps the loaded weights.
//
// The except arguments name layers or parameters to skip, in both the tensors and the
// model. For example, "fc" skips fc.weight and fc.bias. Skipped parameters keep their
// current values; if they have none, New initializes them.
//
// Load ignores optimizer state, and the "_orig_mod." that torch.compile adds to names.
// If any other tensor is unknown, missing or has the wrong
// shape, Load returns an error and leaves the model unchanged.
func Load[B any](m Model[B], tensors []Tensor, except ...string) error {
	params := m.Params()
	tensors, markers := splitMarkers(tensors)
	tensors = stripCompilePrefix(tensors, params)
	given, err := matchWeights(params, tensors, except)
	if err != nil {
		return err
	}
	unallocated := slices.DeleteFunc(slices.Clone(params), (*Param).hasValues)
	if len(unallocated) > 0 {
		if err := allocateOnHost(m, params, unallocated); err != nil {
			return err
		}
	}
	if err := given.write(); err != nil {
		return err
	}
	for p := range given {
		p.isLoaded = true
		modelstate.Of(p).Uint8 = markers.uint8Input(p)
		if slices.ContainsFunc(tensors, func(t Tensor) bool { return bool(t.importMark) && t.Name == p.Name }) {
			modelstate.Of(p).Uint8 = modelstate.Imported
		}
	}
	for _, p := range unallocated {
		if !p.isLoaded && !isOptional(p) {
			p.Value = Floats{}
		}
	}
	return nil
}

// stripCompilePrefix removes the "_orig_mod." that torch.compile inserts into tensor names. If the model's parameter
// names also contain it, the tensors are returned unchanged.
func stripCompilePrefix(tensors []Tensor, params []*Param) []Tensor {
	const component = "._orig_mod."
	isCompiled := func(name string) bool { return strings.Contains("."+name, component) }
	if slices.ContainsFunc(params, func(p *Param) bool { return isCompiled(p.Name) }) {
		return tensors
	}
	tensors = slices.Clone(tensors)
	for i, t := range tensors {
		name := strings.TrimPrefix(t.Name, "_orig_mod.module.") // a compiled DistributedDataParallel
		tensors[i].Name = strings.ReplaceAll("."+name, component, ".")[1:]
	}
	return tensors
}

// allocateOnHost allocates host memory for the parameters in unallocated, and calls m.Init to initialize them. All
// other parameters keep their values.
func allocateOnHost[B any](m Model[B], params, unallocated []*Param) error {
	kept, err := readWeights(params)
	if err != nil {
		return err
	}
	for _, p := range unallocated {
		p.Value = Floats{Host: make([]float32, p.Len())}
		p.Grad = Floats{}
	}
	onGPU := slices.ContainsFunc(params, func(p *Param) bool { return p.Value.Device() != nil })
	if err := gpupanic.Catch(onGPU, func() error { return m.Init(0) }); err != nil {
		for _, p := range unallocated {
			p.Value = Floats{}
		}
		return errors.Join(fmt.Errorf("trainer: %w", err), kept.write())
	}
	return kept.write()
}

// weights maps model parameters to values held in host memory.
type weights map[*Param][]float32

// matchWeights matches tensors to params by name, skipping the layers listed in except. It returns an error if a
// tensor is unknown, duplicated, missing or has the wrong shape. See [Load].
func matchWeights(params []*Param, tensors []Tensor, except []string) (weights, error) {
	matched := map[string]bool{}
	isExcluded := func(name string) bool {
		found := false
		for _, layer := range except {
			if name == layer || strings.HasPrefix(name, strings.TrimSuffix(layer, ".")+".") {
				matched[layer] = true
				found = true
			}
		}
		return found
	}
	byName := map[string]*Param{}
	for _, p := range params {
		if byName[p.Name] != nil {
			return nil, fmt.Errorf("trainer: duplicate parameter name %s in the model", p.Name)
		}
		byName[p.Name] = p
	}

	given := weights{}
	seen := map[string]bool{}
	var unknown, repeated, misshapen, missing []string
	for _, t := range tensors {
		p := byName[t.Name]
		switch {
		case isExcluded(t.Name):
		case p == nil && strings.HasPrefix(t.Name, modelstate.OptimizerPrefix):
		case p == nil:
			unknown = append(unknown, t.Name)
		case seen[t.Name]:
			repeated = append(repeated, t.Name)
		case !t.matchesShape(p):
			misshapen = append(misshapen, fmt.Sprintf("%s (got %d values with shape %v, expected shape %v)",
				t.Name, len(t.Data), t.Shape, p.Shape))
		default:
			given[p] = t.Data
		}
		seen[t.Name] = true
	}
	for _, p := range params {
		if !isExcluded(p.Name) && !seen[p.Name] && !isOptional(p) {
			missing = append(missing, p.Name)
		}
	}
	unused := slices.DeleteFunc(slices.Clone(except), func(layer string) bool { return matched[layer] })

	var problems []string
	addProblem := func(format string, names []string) {
		if len(names) > 0 {
			problems = append(problems, fmt.Sprintf(format, joinNames(names)))
		}
	}
	addProblem("unexpected tensors: %s", unknown)
	addProblem("duplicate tensors: %s", repeated)
	addProblem("shape mismatch for %s", misshapen)
	addProblem("missing tensors: %s", missing)
	addProblem("excluded layers not found in the model or the tensors: %s", unused)
	if problems != nil {
		advice := "to skip a layer, such as a new head, pass its name as an extra argument to Load"
		if len(unused) > 0 {
			advice = "check the layer names passed to Load"
		}
		mismatch := errors.New(strings.Join(problems, "; ")) // wrapped, so that the command can give its own advice
		return nil, fmt.Errorf("trainer: cannot load the given weights into the model: %w; %s", mismatch, advice)
	}
	if len(given) == 0 {
		return nil, errors.New("trainer: cannot load weights: no model tensors were provided, or all of them were excluded")
	}
	return given, nil
}

// isOptional reports whether p may be missing from pretrained weights. This applies only to BatchNorm's
// num_batches_tracked, which many published weight files predate.
func isOptional(p *Param) bool { return strings.HasSuffix(p.Name, ".num_batches_tracked") }

// matchesShape reports whether t has the same shape and number of values as p.
func (t Tensor) matchesShape(p *Param) bool {
	return slices.Equal(t.Shape, p.Shape) && len(t.Data) == p.Len()
}

func (p *Param) hasValues() bool { return p.Value.Len() > 0 && p.Value.Len() == p.Len() }

// readWeights copies the values of params to host memory, skipping parameters that have not been allocated.
func readWeights(params []*Param) (weights, error) {
	w := weights{}
	for _, p := range params {
		if !p.hasValues() {
			continue
		}
		w[p] = make([]float32, p.Len())
		if err := p.Value.Read(w[p]); err != nil {
			return nil, fmt.Errorf("trainer: failed to read parameter %s: %w", p.Name, err)
		}
	}
	return w, nil
}

// write copies the values into their parameters.
func (w weights) write() error {
	for p, values := range w {
		if err := p.Value.Write(values); err != nil {
			return fmt.Errorf("trainer: failed to write parameter %s: %w", p.Name, err)
		}
	}
	return nil
}

// hasLoadedWeights reports whether Load has set any of the model's parameters.
func (d *DDP[B]) hasLoadedWeights() bool {
	return slices.ContainsFunc(d.params, func(p *Param) bool { return p.isLoaded })
}

// checkParams returns an error if a parameter's role or memory has changed in a way that requires calling New again.
func (d *DDP[B]) checkParams() error {
	for i, p := range d.params {
		at := d.ranges[i]
		originalRole := d.roles[i]
		unfrozen := p.Role == Trained && originalRole != Trained
		frozen := p.Role != Trained && originalRole == Trained && !d.cfg.FindUnused
		if unfrozen || frozen {
			return fmt.Errorf("trainer: the Role of parameter %s changed after trainer.New; "+
				"to freeze or unfreeze parameters, call New or Run.Train again with KeepWeights set in trainer.Config",
				p.Name)
		}
		moved := originalRole != Frozen && !p.Value.isSameMemory(d.value.Slice(at.From, at.To))
		if moved || originalRole == Trained && !p.Grad.isSameMemory(d.grad.Slice(at.From, at.To)) {
			return fmt.Errorf("trainer: the weight or gradient buffer of parameter %s was replaced after trainer.New; "+
				"modify weights in place with Value.Write; if you called trainer.New again, use only the DDP from the latest call",
				p.Name)
		}
	}
	return nil
}
