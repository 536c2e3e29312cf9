#include "textflag.h"

DATA ascending<>+0(SB)/8, $0x0706050403020100
GLOBL ascending<>(SB), RODATA|NOPTR, $8

DATA descending<>+0(SB)/8, $0x0001020304050607
GLOBL descending<>(SB), RODATA|NOPTR, $8

// func swapReversedAVX2(left, right []byte)
//
// It swaps 8 pixels at a time.
TEXT ·swapReversedAVX2(SB), NOSPLIT, $0-48
	MOVQ      left_base+0(FP), SI
	MOVQ      right_base+24(FP), DI
	MOVQ      right_len+32(FP), CX
	VPMOVZXBD descending<>(SB), Y2

pixels:
	VPERMD  (SI), Y2, Y0
	VPERMD  -32(DI)(CX*1), Y2, Y1
	VMOVDQU Y1, (SI)
	VMOVDQU Y0, -32(DI)(CX*1)
	ADDQ    $32, SI
	SUBQ    $32, CX
	JNE     pixels
	VZEROUPPER
	RET

// REPEAT broadcasts the low 32 bits of AX to all lanes of Y.
#define REPEAT(X, Y) \
	VMOVD        AX, X \
	VPBROADCASTD X, Y

// WALK sets points to one coordinate of the first 8 points, and steps to the increment that advances
// them by 8 points. Y0 must hold the numbers 0 to 7.
#define WALK(start, step, points, steps) \
	VPBROADCASTD start, points      \
	VPBROADCASTD step, steps        \
	VPMULLD      Y0, steps, Y1      \
	VPADDD       Y1, points, points \
	VPSLLD       $3, steps, steps

// func sampleAVX2(line, pix []byte, width, height int32, w *walk, fill uint32)
//
// It gathers 8 pixels at a time.
TEXT ·sampleAVX2(SB), NOSPLIT, $0-68
	MOVQ      line_base+0(FP), DI
	MOVQ      line_len+8(FP), CX
	MOVQ      pix_base+24(FP), SI
	MOVL      width+48(FP), AX
	REPEAT(X8, Y8)
	MOVL      height+52(FP), AX
	REPEAT(X9, Y9)
	MOVL      fill+64(FP), AX
	REPEAT(X10, Y10)
	MOVQ      w+56(FP), AX
	VPMOVZXBD ascending<>(SB), Y0
	WALK((AX), 8(AX), Y4, Y6)
	WALK(4(AX), 12(AX), Y5, Y7)

pixels:
	VPSRAD     $16, Y4, Y0
	VPSRAD     $16, Y5, Y1
	VPCMPGTD   Y0, Y8, Y2
	VPCMPGTD   Y1, Y9, Y3
	VPAND      Y3, Y2, Y2
	VPOR       Y0, Y1, Y3
	VPANDN     Y2, Y3, Y2 // the sign bit is set if the point is inside the image
	VPMULLD    Y8, Y1, Y1
	VPADDD     Y1, Y0, Y0
	VMOVDQA    Y10, Y3
	VPGATHERDD Y2, (SI)(Y0*4), Y3
	VMOVDQU    Y3, (DI)
	VPADDD     Y6, Y4, Y4
	VPADDD     Y7, Y5, Y5
	ADDQ       $32, DI
	SUBQ       $32, CX
	JGT        pixels
	VZEROUPPER
	RET

// The interpolation functions perform the same float64 operations as Pillow, in the same order. They
// compute the coordinates of four points at a time, and then interpolate each point with all of its
// channels in one vector.

DATA centers<>+0(SB)/8, $0.5
DATA centers<>+8(SB)/8, $1.5
DATA centers<>+16(SB)/8, $2.5
DATA centers<>+24(SB)/8, $3.5
GLOBL centers<>(SB), RODATA|NOPTR, $32

DATA four<>+0(SB)/8, $4.0
GLOBL four<>(SB), RODATA|NOPTR, $8

// channels is a mask that selects a different color channel in each 64-bit lane.
DATA channels<>+0(SB)/8, $0xff
DATA channels<>+8(SB)/8, $0xff00
DATA channels<>+16(SB)/8, $0xff0000
DATA channels<>+24(SB)/8, $0
GLOBL channels<>(SB), RODATA|NOPTR, $32

// bias holds a float64 power of two for each channel, chosen so that inserting the channel's byte into
// the mantissa adds exactly the channel's value.
DATA bias<>+0(SB)/8, $0x4330000000000000
DATA bias<>+8(SB)/8, $0x42b0000000000000
DATA bias<>+16(SB)/8, $0x4230000000000000
DATA bias<>+24(SB)/8, $0x4230000000000000
GLOBL bias<>(SB), RODATA|NOPTR, $32

// Offsets of arrays in the stack frame. Each array has one element for each of the four points.
#define DX_AT 0       // float64: the distance from the column on the left
#define DY_AT 32      // float64: the distance from the line above
#define COLUMNS_AT 64 // up to four arrays of int32: the columns around the point
#define LINES_AT 128  // the same for lines, multiplied by the width
#define WIDTH_AT 192  // int32
#define HEIGHT_AT 208 // int32

// BEGIN loads the constants. R8 must hold the image width, and R9 the height.
#define BEGIN \
	VMOVD        R8, X0             \
	VPBROADCASTD X0, X0             \
	VMOVDQU      X0, WIDTH_AT(SP)   \
	VCVTDQ2PD    X0, Y10            \
	VMOVD        R9, X0             \
	VPBROADCASTD X0, X0             \
	VMOVDQU      X0, HEIGHT_AT(SP)  \
	VCVTDQ2PD    X0, Y11            \
	VMOVUPD      centers<>(SB), Y12 \
	VPCMPEQD     X13, X13, X13      \
	VMOVDQU      channels<>(SB), Y14 \
	VMOVDQU      bias<>(SB), Y15

// LOCATE computes one coordinate of four points. It stores the fractional parts, and leaves the integer
// parts in X0. It sets inside to a bit mask of the points that are within bounds, and X1 to the last
// valid index.
#define LOCATE(terms, size, sizes, fractions, inside) \
	VBROADCASTSD terms(DX), Y0      \
	VBROADCASTSD (terms+8)(DX), Y1  \
	VBROADCASTSD (terms+16)(DX), Y2 \
	VMULPD       Y12, Y0, Y0        \
	VADDPD       Y1, Y0, Y0         \
	VADDPD       Y2, Y0, Y0         \
	VPXOR        X3, X3, X3         \
	VCMPPD       $13, Y3, Y0, Y1    \
	VCMPPD       $1, size, Y0, Y2   \
	VANDPD       Y2, Y1, Y1         \
	VMOVMSKPD    Y1, inside         \
	VBROADCASTSD centers<>(SB), Y1  \
	VSUBPD       Y1, Y0, Y0         \
	VROUNDPD     $9, Y0, Y1         \
	VSUBPD       Y1, Y0, Y0         \
	VMOVUPD      Y0, fractions(SP)  \
	VCVTTPD2DQY  Y1, X0             \
	VPADDD       sizes(SP), X13, X1

// NEIGHBOR sets X2 to X0 clamped to the image bounds, and then increments X0.
#define NEIGHBOR \
	VPMAXSD X3, X0, X2 \
	VPMINSD X1, X2, X2 \
	VPSUBD  X13, X0, X0

#define STORE_COLUMN(k) \
	NEIGHBOR \
	VMOVDQU X2, (COLUMNS_AT+16*k)(SP)

#define STORE_LINE(k) \
	NEIGHBOR                     \
	VPMULLD WIDTH_AT(SP), X2, X2 \
	VMOVDQU X2, (LINES_AT+16*k)(SP)

// ADVANCE moves on to the next four points.
#define ADVANCE \
	VBROADCASTSD four<>(SB), Y0 \
	VADDPD       Y0, Y12, Y12

// In the following macros, BX is the index of the current point, from 0 to 3.

#define COLUMN(k, to) MOVL (COLUMNS_AT+16*k)(SP)(BX*4), to

// LINE sets AX to the address of the point's kth neighboring line.
#define LINE(k) \
	MOVL (LINES_AT+16*k)(SP)(BX*4), AX \
	LEAQ (SI)(AX*4), AX

// PIXEL loads a pixel from the line at AX, as one float64 per channel with bias added.
#define PIXEL(column, to) \
	VPBROADCASTD (AX)(column*4), to \
	VPBLENDVB    Y14, to, Y15, to

// LINEAR interpolates horizontally within line k. Y8 holds the fractional part of x.
#define LINEAR(k, to) \
	LINE(k)            \
	PIXEL(R8, Y0)      \
	PIXEL(R9, Y1)      \
	VSUBPD Y0, Y1, Y1  \
	VSUBPD Y15, Y0, Y0 \
	VMULPD Y8, Y1, Y1  \
	VADDPD Y1, Y0, to

// CUBIC is the cubic version of LINEAR. The coefficients are integers, so they are exact regardless of
// the order of operations.
#define CUBIC(k, to) \
	LINE(k)            \
	PIXEL(R8, Y0)      \
	PIXEL(R9, Y1)      \
	PIXEL(R10, Y2)     \
	PIXEL(R11, Y3)     \
	VSUBPD Y3, Y2, Y3  \
	VSUBPD Y0, Y2, Y2  \
	VSUBPD Y1, Y0, Y0  \
	VSUBPD Y15, Y1, Y1 \
	VADDPD Y0, Y3, Y3  \
	VADDPD Y3, Y0, Y0  \
	POLYNOMIAL(Y8, Y1, to)

// POLYNOMIAL computes constant + t*(Y2 + t*(Y0 - t*Y3)).
#define POLYNOMIAL(t, constant, to) \
	VMULPD t, Y3, Y3  \
	VSUBPD Y3, Y0, Y0 \
	VMULPD t, Y0, Y0  \
	VADDPD Y2, Y0, Y0 \
	VMULPD t, Y0, Y0  \
	VADDPD constant, Y0, to

// STORE truncates Y0 to bytes.
#define STORE \
	VCVTTPD2DQY Y0, X0     \
	VPACKSSDW   X0, X0, X0 \
	VPACKUSWB   X0, X0, X0 \
	VMOVD       X0, (DI)(BX*4)

// FILL fills four pixels with R13.
#define FILL \
	VMOVD        R13, X0 \
	VPBROADCASTD X0, X0  \
	VMOVDQU      X0, (DI)

// func bilinearAVX2(line, pix []byte, width, height int32, p *path, fill uint32)
TEXT ·bilinearAVX2(SB), NOSPLIT, $224-68
	MOVQ line_base+0(FP), DI
	MOVQ line_len+8(FP), CX
	MOVQ pix_base+24(FP), SI
	MOVL width+48(FP), R8
	MOVL height+52(FP), R9
	MOVQ p+56(FP), DX
	MOVL fill+64(FP), R13
	BEGIN

points:
	LOCATE(0, Y10, WIDTH_AT, DX_AT, R12)
	STORE_COLUMN(0)
	STORE_COLUMN(1)
	LOCATE(24, Y11, HEIGHT_AT, DY_AT, AX)
	STORE_LINE(0)
	STORE_LINE(1)
	ADVANCE
	FILL
	XORL BX, BX
	ANDL AX, R12
	JEQ  done

point:
	BTL          BX, R12
	JCC          next
	COLUMN(0, R8)
	COLUMN(1, R9)
	VBROADCASTSD DX_AT(SP)(BX*8), Y8
	VBROADCASTSD DY_AT(SP)(BX*8), Y9
	LINEAR(0, Y4)
	LINEAR(1, Y5)
	VSUBPD       Y4, Y5, Y0
	VMULPD       Y9, Y0, Y0
	VADDPD       Y4, Y0, Y0
	STORE

next:
	INCL BX
	CMPL BX, $4
	JLT  point

done:
	ADDQ $16, DI
	SUBQ $16, CX
	JGT  points
	VZEROUPPER
	RET

// func bicubicAVX2(line, pix []byte, width, height int32, p *path, fill uint32)
TEXT ·bicubicAVX2(SB), NOSPLIT, $224-68
	MOVQ line_base+0(FP), DI
	MOVQ line_len+8(FP), CX
	MOVQ pix_base+24(FP), SI
	MOVL width+48(FP), R8
	MOVL height+52(FP), R9
	MOVQ p+56(FP), DX
	MOVL fill+64(FP), R13
	BEGIN

points:
	LOCATE(0, Y10, WIDTH_AT, DX_AT, R12)
	VPADDD X13, X0, X0
	STORE_COLUMN(0)
	STORE_COLUMN(1)
	STORE_COLUMN(2)
	STORE_COLUMN(3)
	LOCATE(24, Y11, HEIGHT_AT, DY_AT, AX)
	VPADDD X13, X0, X0
	STORE_LINE(0)
	STORE_LINE(1)
	STORE_LINE(2)
	STORE_LINE(3)
	ADVANCE
	FILL
	XORL   BX, BX
	ANDL   AX, R12
	JEQ    done

point:
	BTL          BX, R12
	JCC          next
	COLUMN(0, R8)
	COLUMN(1, R9)
	COLUMN(2, R10)
	COLUMN(3, R11)
	VBROADCASTSD DX_AT(SP)(BX*8), Y8
	VBROADCASTSD DY_AT(SP)(BX*8), Y9
	CUBIC(0, Y4)
	CUBIC(1, Y5)
	CUBIC(2, Y6)
	CUBIC(3, Y7)
	VSUBPD       Y5, Y4, Y3
	VADDPD       Y3, Y3, Y0
	VADDPD       Y6, Y0, Y0
	VSUBPD       Y7, Y0, Y0
	VADDPD       Y6, Y3, Y3
	VSUBPD       Y7, Y3, Y3
	VSUBPD       Y4, Y6, Y2
	POLYNOMIAL(Y9, Y5, Y0)
	STORE

next:
	INCL BX
	CMPL BX, $4
	JLT  point

done:
	ADDQ $16, DI
	SUBQ $16, CX
	JGT  points
	VZEROUPPER
	RET
