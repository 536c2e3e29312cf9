// Package augment describes image augmentation as a list of operations. A program needs only
// [List], and the operations that it puts there, such as [RandAugment].
//
// Each operation is a transform of torchvision, with the same name and arguments. It draws the
// random numbers that torchvision draws after torch.manual_seed, and gives the pixels that
// torchvision gives for a Pillow image. images.Recipe runs a whole list on a file.
// images.Decoder and pipeline.Images run one on each image of a batch.
//
// A field that is nil or empty has torchvision's default. If 0 is a useful value,
// the field is a pointer, so that 0 means 0:
//
//	augment.List{
//		augment.RandAugment{},
//		augment.RandomErasing{P: new(0.25), Noise: true},
//	}
//
// The field V2 selects torchvision.transforms.v2. The versions have the same distributions, but
// some transforms use the generator differently.
package augment

import (
	"errors"
	"fmt"
	"image"
	"iter"
	"reflect"

	"github.com/shardfeed/shardfeed/shards/images/internal/canvas"
)

// Op is an operation. The struct types of this package implement it, as values.
type Op interface {
	// check validates the fields, and updates s to describe the result.
	check(s *state) error
	// apply runs an operation that check accepted.
	apply(c *canvas.Canvas) error
}

// List is operations that run in order, like torchvision's Compose.
type List []Op

// Form says how the values of an image are stored.
type Form string

// The forms. A list starts with a Picture.
const (
	Picture Form = "picture" // height×width×channels of uint8: a Pillow image
	Bytes   Form = "bytes"   // channels×height×width of uint8
	Floats  Form = "floats"  // channels×height×width of float32
)

// Shape describes an image.
type Shape struct {
	Form                    Form
	Channels, Height, Width int
}

// Len returns the number of bytes in an image.
func (s Shape) Len() int {
	n := s.Channels * s.Height * s.Width
	if s.Form == Floats {
		return 4 * n
	}
	return n
}

// Result describes one run of a list.
type Result struct {
	Shape
	Drawn int // the number of 32-bit words taken from torch's generator
}

// state is what is known about an image without its file.
type state struct {
	Shape
	erased bool // a box of floats may have been erased
}

// setSize records a fixed size.
func (s *state) setSize(height, width int) error {
	if err := canvas.CheckSize(image.Pt(width, height)); err != nil {
		return fmt.Errorf("invalid Height %d or Width %d: %w", height, width, err)
	}
	s.Height = height
	s.Width = width
	return nil
}

// needPicture returns an error if the image is a tensor. torchvision computes other values for tensors.
func (s *state) needPicture() error {
	if s.Form != Picture {
		return errors.New("the native implementation of this operation requires a Pillow image; " +
			"move the operation before the conversion to a tensor")
	}
	return nil
}

// needBytes returns an error if the image has floats.
func (s *state) needBytes() error {
	if s.Form == Floats {
		return errors.New("this operation does not support floating-point images; move it before the conversion to floats")
	}
	return nil
}

// needMovable returns an error if pixels can't move any more.
func (s *state) needMovable() error {
	if s.erased {
		return errors.New("this operation cannot follow RandomErasing on a floating-point image; move it before RandomErasing")
	}
	return nil
}

// Supported returns the number of leading operations that can run in this order. If that isn't
// all of them, why says what is wrong with operation n.
func (l List) Supported() (n int, why error) {
	_, n, why = l.check(start)
	return n, why
}

// Shape returns the shape that the supported operations give. Height and Width are 0 if they
// depend on the file or on chance.
func (l List) Shape() Shape {
	s, _, _ := l.check(start)
	return s.Shape
}

var start = state{Shape: Shape{Form: Picture, Channels: 3}}

// check returns the state after the n leading operations that are valid.
func (l List) check(s state) (after state, n int, err error) {
	next := s
	for i, op := range l {
		name, err := nameOf(op)
		if err != nil {
			return s, i, err
		}
		if err := op.check(&next); err != nil {
			return s, i, fmt.Errorf("%s: %w", name, err)
		}
		s = next
	}
	return s, len(l), nil
}

// nameOf returns the name of an operation's type.
func nameOf(op Op) (string, error) {
	t := reflect.TypeOf(op)
	if t == nil || types[t.Name()] != t {
		return "", fmt.Errorf("invalid operation type %T: expected a value such as augment.RandAugment{}", op)
	}
	return t.Name(), nil
}

// All returns the operations in order, including those inside a RandomApply or Compose.
func (l List) All() iter.Seq[Op] {
	return func(yield func(Op) bool) { l.walk(yield) }
}

func (l List) walk(yield func(Op) bool) bool {
	for _, op := range l {
		var nested List
		switch op := op.(type) {
		case RandomApply:
			nested = op.Then
		case Compose:
			nested = op.Then
		}
		if !yield(op) || !nested.walk(yield) {
			return false
		}
	}
	return true
}

// Geometric returns the name of the first operation that can move pixels, or "". Masks and boxes
// don't fit the image after such an operation.
func (l List) Geometric() string {
	for op := range l.All() {
		switch op.(type) {
		case RandomResizedCrop, Resize, CenterCrop, RandomCrop, RandomHorizontalFlip, RandomVerticalFlip, RandAugment, TrivialAugmentWide:
			return reflect.TypeOf(op).Name()
		}
	}
	return ""
}

// Apply runs a supported list on a canvas. It is for package images: programs use images.Recipe
// or images.Decoder.
func (l List) Apply(c *canvas.Canvas) error {
	for _, op := range l {
		if err := op.apply(c); err != nil {
			return err
		}
	}
	return nil
}

// RandomApply runs a list with some probability. The list must not change the form or the
// number of channels.
type RandomApply struct {
	P    *float64 // the probability, 0.5 by default
	Then List
	V2   bool
}

func (o RandomApply) check(s *state) error {
	after, _, err := o.Then.check(*s)
	if err != nil {
		return err
	}
	if after.Form != s.Form || after.Channels != s.Channels {
		return errors.New("a randomly applied operation must not change the image type or the number of channels; " +
			"move that operation out of RandomApply")
	}
	if after.Shape != s.Shape {
		after.Height = 0
		after.Width = 0
	}
	*s = after
	return checkProbability(o.P)
}

func (o RandomApply) apply(c *canvas.Canvas) error {
	p := float32(or(o.P, 0.5))
	x := c.Rand.Float32()
	if x > p || x == p && o.V2 {
		return nil
	}
	return o.Then.Apply(c)
}

// Compose runs a list as one operation.
type Compose struct {
	Then List
}

func (o Compose) check(s *state) (err error) {
	*s, _, err = o.Then.check(*s)
	return err
}

func (o Compose) apply(c *canvas.Canvas) error { return o.Then.Apply(c) }

// Identity changes nothing. It stands for transforms such as v2.ToPureTensor.
type Identity struct{}

func (Identity) check(*state) error { return nil }

func (Identity) apply(*canvas.Canvas) error { return nil }
