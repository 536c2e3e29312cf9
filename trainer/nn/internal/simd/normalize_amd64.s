#include "textflag.h"

// func sumAVX2(sums *partialSums, x *float32, n int)
TEXT ·sumAVX2(SB), NOSPLIT, $0-24
	MOVQ   sums+0(FP), DI
	MOVQ   x+8(FP), SI
	MOVQ   n+16(FP), CX
	VXORPD Y0, Y0, Y0
	VXORPD Y1, Y1, Y1

next:
	VCVTPS2PD (SI), Y2
	VCVTPS2PD 16(SI), Y3
	VADDPD    Y2, Y0, Y0
	VADDPD    Y3, Y1, Y1
	ADDQ      $32, SI
	SUBQ      $8, CX
	JNZ       next

	VMOVUPD Y0, (DI)
	VMOVUPD Y1, 32(DI)
	VZEROUPPER
	RET

#define ADD_CENTERED_PRODUCTS(offset, sums) \
	VCVTPS2PD offset(SI), Y2 \
	VCVTPS2PD offset(BX), Y3 \
	VSUBPD    Y4, Y2, Y2     \
	VSUBPD    Y5, Y3, Y3     \
	VMULPD    Y3, Y2, Y2     \
	VADDPD    Y2, sums, sums

// func centeredDotAVX2(sums *partialSums, x, y *float32, n int, xCenter, yCenter float64)
TEXT ·centeredDotAVX2(SB), NOSPLIT, $0-48
	MOVQ         sums+0(FP), DI
	MOVQ         x+8(FP), SI
	MOVQ         y+16(FP), BX
	MOVQ         n+24(FP), CX
	VBROADCASTSD xCenter+32(FP), Y4
	VBROADCASTSD yCenter+40(FP), Y5
	VXORPD       Y0, Y0, Y0
	VXORPD       Y1, Y1, Y1

next:
	ADD_CENTERED_PRODUCTS(0, Y0)
	ADD_CENTERED_PRODUCTS(16, Y1)
	ADDQ $32, SI
	ADDQ $32, BX
	SUBQ $8, CX
	JNZ  next

	VMOVUPD Y0, (DI)
	VMOVUPD Y1, 32(DI)
	VZEROUPPER
	RET

// func normalizeAVX2(y, x *float32, n int, mean, scale, shift float32)
TEXT ·normalizeAVX2(SB), NOSPLIT, $0-36
	MOVQ         y+0(FP), DI
	MOVQ         x+8(FP), SI
	MOVQ         n+16(FP), CX
	VBROADCASTSS mean+24(FP), Y1
	VBROADCASTSS scale+28(FP), Y2
	VBROADCASTSS shift+32(FP), Y3
	XORQ         AX, AX

next:
	VMOVUPS (SI)(AX*4), Y0
	VSUBPS  Y1, Y0, Y0
	VMULPS  Y2, Y0, Y0
	VADDPS  Y3, Y0, Y0
	VMOVUPS Y0, (DI)(AX*4)
	ADDQ    $8, AX
	CMPQ    AX, CX
	JLT     next
	VZEROUPPER
	RET

// func normalizeGradientAVX2(dx, dy, x *float32, n int, mean, scale, shift, slope float32)
TEXT ·normalizeGradientAVX2(SB), NOSPLIT, $0-48
	MOVQ         dx+0(FP), DI
	MOVQ         dy+8(FP), SI
	MOVQ         x+16(FP), BX
	MOVQ         n+24(FP), CX
	VBROADCASTSS mean+32(FP), Y2
	VBROADCASTSS scale+36(FP), Y3
	VBROADCASTSS shift+40(FP), Y4
	VBROADCASTSS slope+44(FP), Y5
	XORQ         AX, AX

next:
	VMOVUPS (BX)(AX*4), Y1
	VSUBPS  Y2, Y1, Y1
	VMULPS  Y5, Y1, Y1
	VMOVUPS (SI)(AX*4), Y0
	VSUBPS  Y4, Y0, Y0
	VSUBPS  Y1, Y0, Y0
	VMULPS  Y3, Y0, Y0
	VMOVUPS Y0, (DI)(AX*4)
	ADDQ    $8, AX
	CMPQ    AX, CX
	JLT     next
	VZEROUPPER
	RET
