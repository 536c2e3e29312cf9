#include "textflag.h"

DATA low24<>(SB)/4, $0x00ffffff
DATA unit<>(SB)/4, $0x33800000 // 2^-24
DATA one<>(SB)/4, $0x3f800000
DATA minusHalf<>(SB)/4, $0xbf000000
DATA minusTwo<>(SB)/4, $0xc0000000
DATA rootHalf<>(SB)/4, $0x3f3504f3
DATA twoPi<>(SB)/4, $0x40c90fdb
DATA fourByPi<>(SB)/4, $0x3fa2f983
GLOBL low24<>(SB), RODATA|NOPTR, $4
GLOBL unit<>(SB), RODATA|NOPTR, $4
GLOBL one<>(SB), RODATA|NOPTR, $4
GLOBL minusHalf<>(SB), RODATA|NOPTR, $4
GLOBL minusTwo<>(SB), RODATA|NOPTR, $4
GLOBL rootHalf<>(SB), RODATA|NOPTR, $4
GLOBL twoPi<>(SB), RODATA|NOPTR, $4
GLOBL fourByPi<>(SB), RODATA|NOPTR, $4

// TERM is a step of Horner's method: sum = sum*x + term. It uses Y7.
#define TERM(term, x, sum) \
	VBROADCASTSS term, Y7 \
	VFMADD213PS  Y7, x, sum

// FRACTIONS loads 8 words as numbers below 1.
#define FRACTIONS(words, y) \
	VPAND     words, Y15, y \
	VCVTDQ2PS y, y          \
	VMULPS    Y14, y, y

// func boxMullerAVX2(dst []float32, words []uint32)
TEXT ·boxMullerAVX2(SB), NOSPLIT, $0-48
	MOVQ dst_base+0(FP), DI
	MOVQ words_base+24(FP), SI
	MOVQ words_len+32(FP), CX
	SHRQ $4, CX
	JZ   done

	VPBROADCASTD low24<>(SB), Y15
	VBROADCASTSS unit<>(SB), Y14
	VBROADCASTSS one<>(SB), Y13
	VBROADCASTSS minusHalf<>(SB), Y12
	VBROADCASTSS rootHalf<>(SB), Y11
	VPCMPEQD     Y10, Y10, Y10        // -1
	VPSLLD       $31, Y10, Y9         // the sign bit
	VPXOR        Y8, Y8, Y8

block:
	// Y0 is 1-fraction. Split it into x (Y0) and the exponent (Y1).
	FRACTIONS((SI), Y0)
	VSUBPS    Y0, Y13, Y0
	VPSUBD    Y11, Y0, Y1
	VPSRAD    $23, Y1, Y1
	VPSLLD    $23, Y1, Y2
	VPSUBD    Y2, Y0, Y0
	VSUBPS    Y13, Y0, Y0
	VCVTDQ2PS Y1, Y1

	// The logarithm.
	VMULPS       Y0, Y0, Y2
	VBROADCASTSS ·logTerms+0(SB), Y3
	TERM(·logTerms+4(SB), Y0, Y3)
	TERM(·logTerms+8(SB), Y0, Y3)
	TERM(·logTerms+12(SB), Y0, Y3)
	TERM(·logTerms+16(SB), Y0, Y3)
	TERM(·logTerms+20(SB), Y0, Y3)
	TERM(·logTerms+24(SB), Y0, Y3)
	TERM(·logTerms+28(SB), Y0, Y3)
	TERM(·logTerms+32(SB), Y0, Y3)
	VMULPS       Y0, Y3, Y3
	VBROADCASTSS ·ln2Parts+4(SB), Y7
	VMULPS       Y1, Y7, Y7
	VFMADD213PS  Y7, Y2, Y3
	VFMADD231PS  Y12, Y2, Y3
	VADDPS       Y3, Y0, Y0
	VBROADCASTSS ·ln2Parts+0(SB), Y7
	VFMADD231PS  Y7, Y1, Y0

	// Y0 is the radius.
	VBROADCASTSS minusTwo<>(SB), Y7
	VMULPS       Y7, Y0, Y0
	VSQRTPS      Y0, Y0

	// Split the angle into x (Y1) and quarter turns (Y2).
	FRACTIONS(32(SI), Y1)
	VBROADCASTSS twoPi<>(SB), Y7
	VMULPS       Y7, Y1, Y1
	VBROADCASTSS fourByPi<>(SB), Y7
	VMULPS       Y7, Y1, Y2
	VCVTTPS2DQ   Y2, Y2
	VPSUBD       Y10, Y2, Y2
	VPSRLD       $1, Y2, Y2
	VPADDD       Y2, Y2, Y3
	VCVTDQ2PS    Y3, Y3
	VBROADCASTSS ·quarterPiParts+0(SB), Y7
	VFNMADD231PS Y7, Y3, Y1
	VBROADCASTSS ·quarterPiParts+4(SB), Y7
	VFNMADD231PS Y7, Y3, Y1
	VBROADCASTSS ·quarterPiParts+8(SB), Y7
	VFNMADD231PS Y7, Y3, Y1

	// Y4 is sin x, and Y5 is cos x.
	VMULPS       Y1, Y1, Y3
	VBROADCASTSS ·sinTerms+0(SB), Y4
	TERM(·sinTerms+4(SB), Y3, Y4)
	TERM(·sinTerms+8(SB), Y3, Y4)
	VMULPS       Y3, Y4, Y4
	VFMADD213PS  Y1, Y1, Y4
	VBROADCASTSS ·cosTerms+0(SB), Y5
	TERM(·cosTerms+4(SB), Y3, Y5)
	TERM(·cosTerms+8(SB), Y3, Y5)
	VMULPS       Y3, Y5, Y5
	VMULPS       Y12, Y3, Y7
	VFMADD213PS  Y7, Y3, Y5
	VADDPS       Y13, Y5, Y5

	// An odd number of quarter turns makes (sin, cos) into (cos, -sin). A half turn negates both.
	VPSLLD    $31, Y2, Y3
	VXORPS    Y9, Y4, Y7
	VBLENDVPS Y3, Y5, Y4, Y4
	VBLENDVPS Y3, Y7, Y5, Y5
	VPSLLD    $30, Y2, Y2
	VANDPS    Y9, Y2, Y2
	VXORPS    Y2, Y0, Y0

	// Adding 0 makes -0 positive.
	VFMADD213PS Y8, Y0, Y5
	VFMADD213PS Y8, Y0, Y4
	VMOVUPS     Y5, (DI)
	VMOVUPS     Y4, 32(DI)
	ADDQ        $64, SI
	ADDQ        $64, DI
	DECQ        CX
	JNZ         block
	VZEROUPPER

done:
	RET
