#include "textflag.h"

// The JFIF color conversion coefficients, offset by an integer where needed to fit in 16 bits. They
// round the same way as libjpeg's for all inputs.
DATA factors<>+0(SB)/2, $13172  // Cr in red: (1.402-1) × 2¹⁵
DATA factors<>+2(SB)/2, $25297  // Cb in blue: (1.772-1) × 2¹⁵
DATA factors<>+4(SB)/2, $-22554 // Cb in green: -0.34414 × 2¹⁶
DATA factors<>+6(SB)/2, $18734  // Cr in green: (1-0.71414) × 2¹⁶
DATA factors<>+8(SB)/4, $0x8000
DATA factors<>+12(SB)/2, $255
DATA factors<>+14(SB)/2, $128
GLOBL factors<>(SB), RODATA|NOPTR, $16

#define FACTORS \
	VPBROADCASTW factors<>+0(SB), Y11 \
	VPBROADCASTW factors<>+2(SB), Y12 \
	VPBROADCASTD factors<>+4(SB), Y13 \
	VPBROADCASTD factors<>+8(SB), Y14 \
	VPBROADCASTW factors<>+12(SB), Y15

// COLORS converts 16 pixels to RGB, given luma in Y4 and zero-centered chroma in cb and cr. Afterwards,
// each 128-bit half of cr holds 8 red and 8 blue bytes, and each half of cb holds 8 green and 8 alpha
// bytes.
#define COLORS(cb, cr) \
	VPUNPCKLWD cr, cb, Y5  \
	VPUNPCKHWD cr, cb, Y6  \
	VPMADDWD   Y13, Y5, Y5 \
	VPMADDWD   Y13, Y6, Y6 \
	VPADDD     Y14, Y5, Y5 \
	VPADDD     Y14, Y6, Y6 \
	VPSRAD     $16, Y5, Y5 \
	VPSRAD     $16, Y6, Y6 \
	VPACKSSDW  Y6, Y5, Y5  \
	VPSUBW     cr, Y4, Y6  \
	VPADDW     Y6, Y5, Y5  \
	VPMULHRSW  Y11, cr, Y6 \
	VPMULHRSW  Y12, cb, Y7 \
	VPADDW     Y4, cr, cr  \
	VPADDW     Y4, cb, cb  \
	VPADDW     Y6, cr, cr  \
	VPADDW     Y7, cb, cb  \
	VPACKUSWB  cb, cr, cr  \
	VPACKUSWB  Y15, Y5, cb

// WEAVE interleaves the output of COLORS into RGBA pixels. In each 128-bit half, a receives the first
// four pixels and b the last four.
#define WEAVE(a, b) \
	VPUNPCKLBW a, b, Y4  \
	VPUNPCKHBW a, b, Y5  \
	VPUNPCKLWD Y5, Y4, a \
	VPUNPCKHWD Y5, Y4, b

#define STORE(even, odd, at) \
	VPUNPCKLDQ odd, even, Y4     \
	VPUNPCKHDQ odd, even, Y5     \
	VPERM2I128 $0x20, Y5, Y4, Y6 \
	VPERM2I128 $0x31, Y5, Y4, Y7 \
	VMOVDQU    Y6, (at)(DI)      \
	VMOVDQU    Y7, (at+64)(DI)

// PIXELS converts and stores 32 pixels, and subtracts 32 from CX. The chroma is in Y0 and Y1 for even
// pixels, and in Y2 and Y3 for odd pixels.
#define PIXELS \
	VPAND   (SI), Y15, Y4 \
	COLORS(Y0, Y1)        \
	VMOVDQU (SI), Y4      \
	VPSRLW  $8, Y4, Y4    \
	COLORS(Y2, Y3)        \
	WEAVE(Y0, Y1)         \
	WEAVE(Y2, Y3)         \
	STORE(Y0, Y2, 0)      \
	STORE(Y1, Y3, 32)     \
	ADDQ    $32, SI       \
	ADDQ    $128, DI      \
	SUBQ    $32, CX

#define SPLIT(from, even, odd) \
	VMOVDQU (from), odd     \
	VPAND   Y15, odd, even  \
	VPSRLW  $8, odd, odd    \
	VPSUBW  Y10, even, even \
	VPSUBW  Y10, odd, odd   \
	ADDQ    $32, from

// func convert(dst, luma, cb, cr []byte)
TEXT ·convert(SB), NOSPLIT, $0-96
	MOVQ         dst_base+0(FP), DI
	MOVQ         luma_base+24(FP), SI
	MOVQ         luma_len+32(FP), CX
	MOVQ         cb_base+48(FP), AX
	MOVQ         cr_base+72(FP), BX
	FACTORS
	VPBROADCASTW factors<>+14(SB), Y10

pixels:
	SPLIT(AX, Y0, Y2)
	SPLIT(BX, Y1, Y3)
	PIXELS
	JGT pixels
	VZEROUPPER
	RET

// COLUMNS interpolates chroma vertically: sum = 3*(nearer line) + (farther line).
#define COLUMNS(from, at, sum) \
	VPMOVZXBW at(from), sum      \
	VPMOVZXBW at(from)(DX*1), Y5 \
	VPMULLW   Y10, sum, sum      \
	VPADDW    Y5, sum, sum

#define INTERPOLATE(from, left, right) \
	COLUMNS(from, 0, left)    \
	COLUMNS(from, 1, Y4)      \
	COLUMNS(from, 2, right)   \
	VPMULLW Y10, Y4, Y4       \
	VPADDW  Y8, left, left    \
	VPADDW  Y9, right, right  \
	VPADDW  Y4, left, left    \
	VPADDW  Y4, right, right  \
	VPSRAW  $4, left, left    \
	VPSRAW  $4, right, right  \
	ADDQ    $16, from

// ROUNDING broadcasts R8 - 16*128, which combines the rounding term with the chroma offset of 128.
#define ROUNDING(X, Y) \
	SUBL         $(16*128), R8 \
	VMOVD        R8, X         \
	VPBROADCASTW X, Y

// func convertHalved(dst, luma, cb, cr []byte, far int, even, odd int16)
TEXT ·convertHalved(SB), NOSPLIT, $0-108
	MOVQ    dst_base+0(FP), DI
	MOVQ    luma_base+24(FP), SI
	MOVQ    luma_len+32(FP), CX
	MOVQ    cb_base+48(FP), AX
	MOVQ    cr_base+72(FP), BX
	MOVQ    far+96(FP), DX
	MOVWLZX even+104(FP), R8
	ROUNDING(X8, Y8)
	MOVWLZX odd+106(FP), R8
	ROUNDING(X9, Y9)
	FACTORS
	VPSRLW  $6, Y15, Y10 // 3

pixels:
	INTERPOLATE(AX, Y0, Y2)
	INTERPOLATE(BX, Y1, Y3)
	PIXELS
	JGT pixels
	VZEROUPPER
	RET

DATA gray<>+0(SB)/4, $0x010101
DATA gray<>+4(SB)/4, $0xff000000
GLOBL gray<>(SB), RODATA|NOPTR, $8

// func convertGray(dst, luma []byte)
TEXT ·convertGray(SB), NOSPLIT, $0-48
	MOVQ         dst_base+0(FP), DI
	MOVQ         luma_base+24(FP), SI
	MOVQ         luma_len+32(FP), CX
	VPBROADCASTD gray<>+0(SB), Y1
	VPBROADCASTD gray<>+4(SB), Y2

pixels:
	VPMOVZXBD (SI), Y0
	VPMULLD   Y1, Y0, Y0
	VPOR      Y2, Y0, Y0
	VMOVDQU   Y0, (DI)
	ADDQ      $8, SI
	ADDQ      $32, DI
	SUBQ      $8, CX
	JGT       pixels
	VZEROUPPER
	RET
