package inspect

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"slices"

	"golang.org/x/image/draw"
	"golang.org/x/image/font"
	"golang.org/x/image/math/fixed"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Layout of a contact sheet (a grid of thumbnails). Sizes are in pixels.
const (
	sheetColumns = 8
	sheetImages  = 64
	cellSize     = 112 // width and height of a thumbnail, including its margin
	cellMargin   = 4
	labelHeight  = 18
)

// contactSheet returns a PNG with a grid of labeled thumbnails, sampled evenly from table. Images that cannot be
// decoded appear as red cells.
func contactSheet(ctx context.Context, table *storage.Table) ([]byte, error) {
	columns := table.Columns()
	imageColumn := slices.IndexFunc(columns, hasImages)
	if imageColumn < 0 {
		return nil, errors.New("--png requires a column that contains image files, or uint8 arrays of shape H×W, H×W×3 or 3×H×W")
	}
	labelColumn := slices.IndexFunc(columns, func(c storage.Column) bool { return len(c.Classes) > 0 })
	if labelColumn < 0 {
		labelColumn = slices.IndexFunc(columns, func(c storage.Column) bool { return c.Name == "label" })
	}
	n := min(table.Len(), sheetImages)
	sheet := image.NewRGBA(image.Rect(0, 0, min(max(n, 1), sheetColumns)*cellSize, (n+sheetColumns-1)/sheetColumns*(cellSize+labelHeight)))
	draw.Draw(sheet, sheet.Rect, image.White, image.Point{}, draw.Src)
	text := font.Drawer{Dst: sheet, Src: image.Black, Face: chart.Face(12)}
	for i := range n {
		row := i * table.Len() / n
		b, err := input.ReadRows(ctx, table, row, 1)
		if err != nil {
			return nil, err
		}
		corner := image.Pt(i%sheetColumns*cellSize, i/sheetColumns*(cellSize+labelHeight))
		label := fmt.Sprint("row ", row)
		if labelColumn >= 0 {
			label = formatCell(b.Layout.At(b.Slab, labelColumn).Row(0), describeColumn(columns[labelColumn]))
		}
		area := image.Rectangle{corner, corner.Add(image.Pt(cellSize, cellSize))}.Inset(cellMargin)
		if picture, err := imageFromRow(b.Layout.At(b.Slab, imageColumn).Row(0), columns[imageColumn]); err == nil {
			drawThumbnail(sheet, picture, area)
		} else {
			draw.Draw(sheet, area, image.NewUniform(color.RGBA{255, 200, 200, 255}), image.Point{}, draw.Src)
			label = fmt.Sprintf("row %d: bad image", row)
		}
		b.Release()
		label = printable.Line(label)
		for width := len([]rune(label)); text.MeasureString(label).Ceil() > cellSize-2*cellMargin; width-- {
			label = cli.Truncate(label, width)
		}
		text.Dot = fixed.P(corner.X+(cellSize-text.MeasureString(label).Ceil())/2, corner.Y+cellSize+labelHeight/2)
		text.DrawString(label)
	}
	var file bytes.Buffer
	err := png.Encode(&file, sheet)
	return file.Bytes(), err
}

// pixelLayout describes how an image's pixel values are arranged in memory.
type pixelLayout struct {
	width, height int
	// Strides in bytes between adjacent columns, rows and color channels. colorStride is 0 for grayscale.
	xStride, yStride, colorStride int
}

// inferPixelLayout infers the pixel layout of an array column from its shape. It returns false if the arrays cannot
// be interpreted as images.
func inferPixelLayout(f batch.Field) (pixelLayout, bool) {
	if f.Type != batch.Uint8 || f.Ragged() {
		return pixelLayout{}, false
	}
	switch s := f.Shape; {
	case len(s) == 2:
		return pixelLayout{width: s[1], height: s[0], xStride: 1, yStride: s[1]}, true
	case len(s) == 3 && (s[2] == 3 || s[2] == 1):
		return pixelLayout{width: s[1], height: s[0], xStride: s[2], yStride: s[2] * s[1], colorStride: s[2] / 3}, true
	case len(s) == 3 && (s[0] == 3 || s[0] == 1):
		return pixelLayout{width: s[2], height: s[1], xStride: 1, yStride: s[2], colorStride: s[0] / 3 * s[1] * s[2]}, true
	}
	return pixelLayout{}, false
}

// hasImages reports whether c contains encoded images or pixel arrays.
func hasImages(c storage.Column) bool {
	_, isPixels := inferPixelLayout(c.Field)
	return c.Kind == "image" || c.Kind == "number" && isPixels
}

// imageFromRow converts a single row of column c, which holds an encoded image or a pixel array, to an image.Image.
func imageFromRow(row batch.Column, c storage.Column) (image.Image, error) {
	pixels := row.Data
	layout, _ := inferPixelLayout(c.Field)
	if c.Kind == "image" {
		decoded, size, err := decodeRGB(row.Data)
		if err != nil {
			return nil, err
		}
		pixels = decoded
		layout = pixelLayout{width: size.X, height: size.Y, xStride: 3, yStride: 3 * size.X, colorStride: 1}
	}
	picture := image.NewRGBA(image.Rect(0, 0, layout.width, layout.height))
	for y := range layout.height {
		for x := range layout.width {
			at := x*layout.xStride + y*layout.yStride
			picture.SetRGBA(x, y, color.RGBA{pixels[at], pixels[at+layout.colorStride], pixels[at+2*layout.colorStride], 255})
		}
	}
	return picture, nil
}

// drawThumbnail scales img to fit area, preserving its aspect ratio, and draws it on sheet. Small images are enlarged
// with nearest-neighbor interpolation.
func drawThumbnail(sheet draw.Image, img image.Image, area image.Rectangle) {
	size := img.Bounds().Size()
	scale := min(float64(area.Dx())/float64(size.X), float64(area.Dy())/float64(size.Y))
	scaler := draw.Interpolator(draw.BiLinear)
	if scale > 1 {
		scaler = draw.NearestNeighbor
	}
	width, height := max(1, int(scale*float64(size.X))), max(1, int(scale*float64(size.Y)))
	corner := area.Min.Add(image.Pt((area.Dx()-width)/2, (area.Dy()-height)/2))
	scaler.Scale(sheet, image.Rectangle{corner, corner.Add(image.Pt(width, height))}, img, img.Bounds(), draw.Src, nil)
}
