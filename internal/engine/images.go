package engine

import "github.com/shardfeed/shardfeed/internal/engine/imaging"

// Images mirrors pipeline.Images, which documents the fields that both have.
type Images = imaging.Images

// Frames says how the images of one row share a random crop. Only a program that decodes the files itself needs it:
// see [Pipeline.Frames].
type Frames = imaging.Frames
