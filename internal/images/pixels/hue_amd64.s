#include "textflag.h"

DATA hue<>+0(SB)/4, $255
DATA hue<>+4(SB)/4, $1
DATA hue<>+8(SB)/4, $6
DATA hue<>+12(SB)/4, $1543        // 6/255 in 16 bits, rounded up
DATA hue<>+16(SB)/4, $(42.5)      // 255/6
DATA hue<>+20(SB)/4, $(255.0)
DATA hue<>+24(SB)/4, $(65025.0)   // 255*255
GLOBL hue<>(SB), RODATA|NOPTR, $28

// Each byte holds the offset of its pixel, for VPSHUFB.
DATA starts<>+0(SB)/8, $0x0404040400000000
DATA starts<>+8(SB)/8, $0x0c0c0c0c08080808
GLOBL starts<>(SB), RODATA|NOPTR, $16

// This mirrors toHSV and fromHSV, with one pixel per 32-bit lane. All dividends are exact in float32,
// and no quotient is close enough to a boundary to round across it. A gray pixel divides 0 by 0, but its
// hue has no effect, since v*s is 0.
//
// func shiftHueAVX2(pix []byte, shift byte)
TEXT ·shiftHueAVX2(SB), NOSPLIT, $0-25
	MOVQ           pix_base+0(FP), DI
	MOVQ           pix_len+8(FP), CX
	MOVBLZX        shift+24(FP), AX
	VMOVD          AX, X7
	VPBROADCASTD   X7, Y7
	VPBROADCASTD   hue<>+0(SB), Y8
	VPBROADCASTD   hue<>+4(SB), Y9
	VPBROADCASTD   hue<>+8(SB), Y10
	VPBROADCASTD   hue<>+12(SB), Y11
	VPBROADCASTD   hue<>+16(SB), Y12
	VPBROADCASTD   hue<>+20(SB), Y13
	VPBROADCASTD   hue<>+24(SB), Y14
	VBROADCASTI128 starts<>(SB), Y15

pixels:
	VMOVDQU (DI), Y0
	VPSRLD  $8, Y0, Y1
	VPSRLD  $16, Y0, Y2
	VPAND   Y8, Y0, Y0  // r
	VPAND   Y8, Y1, Y1  // g
	VPAND   Y8, Y2, Y2  // b
	VPMAXSD Y0, Y1, Y3
	VPMAXSD Y2, Y3, Y3  // v
	VPMINSD Y0, Y1, Y4
	VPMINSD Y2, Y4, Y4
	VPSUBD  Y4, Y3, Y4  // chroma

	VPSLLD    $2, Y4, Y5
	VPADDD    Y0, Y5, Y5
	VPSUBD    Y1, Y5, Y5     // the angle if b is the largest
	VPSUBD    Y2, Y1, Y6     // the angle if r is the largest
	VPSUBD    Y0, Y2, Y2
	VPADDD    Y4, Y2, Y2
	VPADDD    Y4, Y2, Y2     // the angle if g is the largest
	VPCMPEQD  Y3, Y1, Y1
	VPCMPEQD  Y3, Y0, Y0
	VBLENDVPS Y1, Y2, Y5, Y5
	VBLENDVPS Y0, Y6, Y5, Y5
	VPMULLW   Y10, Y4, Y0
	VPADDD    Y5, Y0, Y0
	VPMINUD   Y0, Y5, Y5     // the angle, plus a full turn if it was negative

	VCVTDQ2PS  Y3, Y2
	VCVTDQ2PS  Y4, Y4
	VCVTDQ2PS  Y5, Y5
	VMULPS     Y12, Y5, Y5
	VDIVPS     Y4, Y5, Y5
	VCVTTPS2DQ Y5, Y0      // h
	VMULPS     Y13, Y4, Y4
	VDIVPS     Y2, Y4, Y4
	VCVTTPS2DQ Y4, Y4      // s

	VCVTDQ2PS Y0, Y1
	VCMPPS    $0, Y1, Y5, Y5         // whether h is an exact integer
	VPSRLD    $5, Y0, Y1
	VPERMD    ·shortHues(SB), Y1, Y2
	VPSLLD    $5, Y1, Y1
	VPSUBD    Y1, Y0, Y1
	VPSRLVD   Y1, Y2, Y2
	VPAND     Y9, Y5, Y5
	VPAND     Y5, Y2, Y2
	VPADDD    Y7, Y0, Y0
	VPSUBD    Y2, Y0, Y0
	VPAND     Y8, Y0, Y0             // the new h

	VPMULHUW Y11, Y0, Y1 // sector
	VPMULLW  Y10, Y0, Y0
	VPOR     Y9, Y1, Y2
	VPMULLW  Y8, Y2, Y2
	VPSUBD   Y2, Y0, Y0
	VPABSD   Y0, Y0      // distance

	VPMULLW   Y3, Y4, Y4
	VCVTDQ2PS Y4, Y4      // v*s
	VCVTDQ2PS Y0, Y0
	VMULPS    Y4, Y0, Y0
	VDIVPS    Y14, Y0, Y0
	VDIVPS    Y13, Y4, Y4
	VCVTPS2DQ Y0, Y0
	VCVTPS2DQ Y4, Y4
	VPSUBD    Y0, Y3, Y0  // middle
	VPSUBD    Y4, Y3, Y4  // smallest

	VPSLLD  $8, Y0, Y0
	VPSLLD  $16, Y4, Y4
	VPOR    Y4, Y3, Y3
	VPOR    Y0, Y3, Y3
	VPERMD  ·sectorOrders(SB), Y1, Y1
	VPOR    Y15, Y1, Y1
	VPSHUFB Y1, Y3, Y3
	VMOVDQU Y3, (DI)
	ADDQ    $32, DI
	SUBQ    $32, CX
	JGT     pixels
	VZEROUPPER
	RET
