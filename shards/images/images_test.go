package images_test

import (
	"encoding/json"
	"errors"
	"image"
	"os"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// The options of the public types reach package internal/images, whose tests check the pixels, and its errors come back.
func TestOptionsAndErrorsCrossTheWrapper(t *testing.T) {
	file, err := os.ReadFile("../../internal/images/testdata/good/q50.420.jpeg")
	if err != nil {
		t.Fatal(err)
	}
	if size, err := (images.Decoder{}).Size(file); err != nil || size != image.Pt(150, 103) {
		t.Errorf("Size() = %v, %v, want 150×103", size, err)
	}
	if _, err := (images.Decoder{MaxPixels: 1}).Size(file); err == nil {
		t.Error("Size ignores MaxPixels")
	}

	var recipe images.Recipe
	if err := json.Unmarshal([]byte(`{"Strict": true}`), &recipe); err != nil {
		t.Fatal(err)
	}
	alloc := func(shape augment.Shape) []byte { return make([]byte, shape.Len()) }
	if _, err := recipe.Run(file[:len(file)/2], 0, alloc); !errors.Is(err, images.ErrNotAsPillow) {
		t.Errorf("Run of a truncated file returns %v, want ErrNotAsPillow", err)
	}
}
