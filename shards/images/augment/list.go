// Package augment implements torchvision's image augmentations in Go. Build a [List] of operations
// such as [RandAugment], and pass it to images.Decoder or pipeline.Images to augment every image in
// a batch, or to images.Recipe to transform a single file.
//
// Each operation corresponds to the torchvision transform with the same name and arguments. It uses
// the same random numbers as torchvision does after torch.manual_seed, and produces the same pixels
// as torchvision does for a Pillow image.
//
// A nil or empty field selects torchvision's default. Fields for which 0 is a meaningful value are
// pointers, so that 0 can be distinguished from unset:
//
//	augment.List{
//		augment.RandAugment{},
//		augment.RandomErasing{P: new(0.25), Noise: true},
//	}
//
// Set an operation's V2 field to match torchvision.transforms.v2. Both versions sample from the same
// distributions, but some transforms use the random number generator differently.
package augment

import (
	"errors"
	"fmt"
	"image"
	"iter"
	"reflect"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
)

// Op is an image operation, such as [RandAugment]. Pass operations as struct values, not as pointers.
type Op interface {
	// check validates the operation's fields, and updates s to describe its output image.
	check(s *imageInfo) error
	// apply runs the operation on c. The operation must have passed check.
	apply(c *canvas.Canvas) error
}

// List is a sequence of operations that run in order, like torchvision's Compose.
type List []Op

// Form specifies the memory layout and element type of an image.
type Form string

// These are the possible forms of an image. The input to a List is always a Picture.
const (
	Picture Form = "picture" // height×width×channels of uint8: a Pillow image
	Bytes   Form = "bytes"   // channels×height×width of uint8
	Floats  Form = "floats"  // channels×height×width of float32
)

// Shape describes the form and dimensions of an image.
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

// Result describes the output of running a List on one image.
type Result struct {
	Shape
	Drawn int // the number of 32-bit values consumed from PyTorch's random number generator
}

// imageInfo tracks the properties of the image while a List is validated, before any actual image is available.
type imageInfo struct {
	Shape
	mayBeErased bool // whether RandomErasing may have been applied after the conversion to floats
}

// setSize validates an operation's output size, and records it as the current image size.
func (s *imageInfo) setSize(height, width int) error {
	if err := canvas.CheckSize(image.Pt(width, height)); err != nil {
		return fmt.Errorf("invalid Height %d or Width %d: %w", height, width, err)
	}
	s.Height = height
	s.Width = width
	return nil
}

// requirePicture returns an error if the image has already been converted to a tensor. It guards operations for which
// torchvision produces different values on tensors than on Pillow images.
func (s *imageInfo) requirePicture() error {
	if s.Form != Picture {
		return errors.New("the image is already a tensor, but the operation is only supported on Pillow images; " +
			"move the operation before the conversion to a tensor")
	}
	return nil
}

// require8Bit returns an error if the image has already been converted to floating point.
func (s *imageInfo) require8Bit() error {
	if s.Form == Floats {
		return errors.New("the image has already been converted to floats, but the operation requires 8-bit pixels; " +
			"move the operation before the conversion")
	}
	return nil
}

// requireNotErased returns an error if RandomErasing may have been applied to a floating-point image. The erased box
// is only filled in when the output is written, so a later crop or flip would misplace it.
func (s *imageInfo) requireNotErased() error {
	if s.mayBeErased {
		return errors.New("a crop or flip cannot follow RandomErasing on a floating-point image; move it before RandomErasing")
	}
	return nil
}

// Supported validates the list, and returns the number of leading operations that can run.
// If n is less than len(l), the error explains why operation n cannot run.
func (l List) Supported() (n int, why error) {
	_, n, why = l.check(inputInfo)
	return n, why
}

// Shape returns the output shape of the operations that [List.Supported] accepts. Height and Width
// are 0 if they are random or depend on the input image.
func (l List) Shape() Shape {
	s, _, _ := l.check(inputInfo)
	return s.Shape
}

var inputInfo = imageInfo{Shape: Shape{Form: Picture, Channels: 3}}

// check validates the operations in order, for an input image described by s. It stops at the first error, and
// returns a description of the image at that point and the number of valid operations.
func (l List) check(s imageInfo) (after imageInfo, n int, err error) {
	next := s
	for i, op := range l {
		name, err := opName(op)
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

// opName returns the type name of op, such as "Resize". It returns an error if op is not one of this package's
// operation structs.
func opName(op Op) (string, error) {
	t := reflect.TypeOf(op)
	if t == nil || opTypes[t.Name()] != t {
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

// Geometric returns the name of the first operation that can move pixels, or "" if there is none.
// After such an operation, masks and bounding boxes are no longer aligned with the image.
func (l List) Geometric() string {
	for op := range l.All() {
		switch op.(type) {
		case RandomResizedCrop, Resize, CenterCrop, RandomCrop, RandomHorizontalFlip, RandomVerticalFlip, RandAugment, TrivialAugmentWide:
			return reflect.TypeOf(op).Name()
		}
	}
	return ""
}

// Apply runs a list that [List.Supported] accepts on a canvas. It is exported for package images.
// Other code should use images.Recipe or images.Decoder.
func (l List) Apply(c *canvas.Canvas) error {
	for _, op := range l {
		if err := op.apply(c); err != nil {
			return err
		}
	}
	return nil
}

// RandomApply runs the operations in Then with probability P. They must not change the [Form] or the
// number of channels.
type RandomApply struct {
	P    *float64 // the probability, 0.5 by default
	Then List
	V2   bool
}

func (o RandomApply) check(s *imageInfo) error {
	after, _, err := o.Then.check(*s)
	if err != nil {
		return err
	}
	if after.Form != s.Form || after.Channels != s.Channels {
		return errors.New("operations in RandomApply must not change the image type or the number of channels; " +
			"move conversions such as ToFloats or Grayscale outside RandomApply")
	}
	if after.Shape != s.Shape {
		after.Height = 0
		after.Width = 0
	}
	*s = after
	return checkProbability(o.P)
}

func (o RandomApply) apply(c *canvas.Canvas) error {
	p := float32(valueOr(o.P, 0.5))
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

func (o Compose) check(s *imageInfo) (err error) {
	*s, _, err = o.Then.check(*s)
	return err
}

func (o Compose) apply(c *canvas.Canvas) error { return o.Then.Apply(c) }

// Identity leaves the image unchanged. It represents transforms such as v2.ToPureTensor.
type Identity struct{}

func (Identity) check(*imageInfo) error { return nil }

func (Identity) apply(*canvas.Canvas) error { return nil }
