// Package modelstate holds the state that trainer.DDP shares with the CPU and GPU models, besides their weights.
//
// The state is attached to the parameters. So it reaches a model that is wrapped in a user's type, and it follows a
// layer that several models share.
package modelstate

import "github.com/shardfeed/shardfeed/trainer/internal/schedule"

// Param is the state of one trainer.Param.
type Param struct {
	// Uint8 is used only in a model's first parameter, whose layer receives the input.
	Uint8 Uint8Input
	// Masks belongs to the DDP that is running a training step with the parameter. It is nil at other times.
	Masks *Masks
	// EndsBucket indicates that the parameter's gradient is the last of an all-reduce bucket that a backward pass computes.
	EndsBucket bool

	// The remaining fields are used only in a model's first parameter.

	// SchedulingModel is the model that has initialized the parameter, if its passes call BeginStep. A DDP compares it
	// with its own model, because a type that wraps it may run code of the user during a step.
	SchedulingModel any
	// BeginStep is set while a DDP that can schedule collectives runs a pass.
	BeginStep schedule.Begin
}

// A Slot holds the state of the trainer.Param that embeds it. Its method is unexported, so it adds nothing to the API.
type Slot struct{ state Param }

func (s *Slot) slot() *Slot { return s }

type slotHolder interface{ slot() *Slot }

// Of returns the state of a *trainer.Param.
func Of(param slotHolder) *Param { return &param.slot().state }

// OfModel returns the state of the first of a model's parameters. A model without parameters keeps no state.
func OfModel[P slotHolder](params []P) *Param {
	if len(params) == 0 {
		return new(Param)
	}
	return Of(params[0])
}

// An ImportMark indicates that the trainer.Tensor that embeds it is from a file that another program may have written.
type ImportMark bool

func (m *ImportMark) mark() { *m = true }

// MarkImported sets the ImportMark of a *trainer.Tensor.
func MarkImported(tensor interface{ mark() }) { tensor.mark() }

// OptimizerPrefix is the name prefix of checkpoint tensors that hold optimizer state.
const OptimizerPrefix = "optimizer."

// Uint8Input says which form of a uint8 input column a model's weights were trained on.
type Uint8Input uint8

// The forms of uint8 input.
const (
	Undecided Uint8Input = iota // the weights were not trained on such a column
	Scaled                      // divided by 255, as pixels are; releases before v0.13.0 also divided booleans
	Booleans                    // 0 and 1
	Imported                    // unknown for booleans: the weights may be from PyTorch, or from an earlier release
)
