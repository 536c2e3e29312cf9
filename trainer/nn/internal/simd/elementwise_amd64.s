#include "textflag.h"

// This VCMPPS predicate is also true if an operand is NaN.
#define NOT_LESS_OR_EQUAL $0x16

// func reluAVX2(y, x *float32, n int)
TEXT ·reluAVX2(SB), NOSPLIT, $0-24
	MOVQ   y+0(FP), DI
	MOVQ   x+8(FP), SI
	MOVQ   n+16(FP), CX
	XORQ   AX, AX
	VXORPS Y2, Y2, Y2

next:
	VMOVUPS (SI)(AX*4), Y0
	VCMPPS  NOT_LESS_OR_EQUAL, Y2, Y0, Y1
	VANDPS  Y1, Y0, Y0
	VMOVUPS Y0, (DI)(AX*4)
	ADDQ    $8, AX
	CMPQ    AX, CX
	JLT     next
	VZEROUPPER
	RET

// func reluGradientAVX2(dx, dy, y *float32, n int)
TEXT ·reluGradientAVX2(SB), NOSPLIT, $0-32
	MOVQ  dx+0(FP), DI
	MOVQ  dy+8(FP), SI
	MOVQ  y+16(FP), BX
	MOVQ  n+24(FP), CX
	XORQ  AX, AX
	VPXOR Y2, Y2, Y2

next:
	VMOVDQU  (BX)(AX*4), Y0
	VPCMPEQD Y2, Y0, Y0
	VPANDN   (SI)(AX*4), Y0, Y0
	VMOVDQU  Y0, (DI)(AX*4)
	ADDQ     $8, AX
	CMPQ     AX, CX
	JLT      next
	VZEROUPPER
	RET

// func addVectorsAVX2(sums, a, b *float32, n int)
TEXT ·addVectorsAVX2(SB), NOSPLIT, $0-32
	MOVQ sums+0(FP), DI
	MOVQ a+8(FP), SI
	MOVQ b+16(FP), BX
	MOVQ n+24(FP), CX
	XORQ AX, AX

next:
	VMOVUPS (SI)(AX*4), Y0
	VADDPS  (BX)(AX*4), Y0, Y0
	VMOVUPS Y0, (DI)(AX*4)
	ADDQ    $8, AX
	CMPQ    AX, CX
	JLT     next
	VZEROUPPER
	RET

// func divideBytesAVX2(y *float32, x *uint8, n int, divisor float32)
TEXT ·divideBytesAVX2(SB), NOSPLIT, $0-28
	MOVQ         y+0(FP), DI
	MOVQ         x+8(FP), SI
	MOVQ         n+16(FP), CX
	VBROADCASTSS divisor+24(FP), Y1
	XORQ         AX, AX

next:
	VPMOVZXBD (SI)(AX*1), Y0
	VCVTDQ2PS Y0, Y0
	VDIVPS    Y1, Y0, Y0
	VMOVUPS   Y0, (DI)(AX*4)
	ADDQ      $8, AX
	CMPQ      AX, CX
	JLT       next
	VZEROUPPER
	RET
