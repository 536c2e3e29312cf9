#include "textflag.h"

// In every filter except "up", a pixel depends on its left neighbor, so those filters compute one pixel
// at a time, with one vector lane per channel. They always store 4 bytes. If pixels are smaller than
// that, the next pixel overwrites the excess.

// func subAVX2(dst, src *byte, n, step int)
TEXT ·subAVX2(SB), NOSPLIT, $0-32
	MOVQ  dst+0(FP), DI
	MOVQ  src+8(FP), SI
	MOVQ  n+16(FP), CX
	MOVQ  step+24(FP), DX
	XORQ  AX, AX
	VPXOR X0, X0, X0

pixel:
	VPADDB (SI)(AX*1), X0, X0
	VMOVD  X0, (DI)(AX*1)
	ADDQ   DX, AX
	CMPQ   AX, CX
	JLT    pixel
	RET

// func upAVX2(dst, src, above *byte, n int)
TEXT ·upAVX2(SB), NOSPLIT, $0-32
	MOVQ dst+0(FP), DI
	MOVQ src+8(FP), SI
	MOVQ above+16(FP), BX
	MOVQ n+24(FP), CX
	XORQ AX, AX

bytes:
	VMOVDQU (SI)(AX*1), Y0
	VPADDB  (BX)(AX*1), Y0, Y0
	VMOVDQU Y0, (DI)(AX*1)
	ADDQ    $32, AX
	CMPQ    AX, CX
	JLT     bytes
	VZEROUPPER
	RET

// VPAVGB rounds up, but the filter must round down, so the loop operates on bitwise complements.
//
// func averageAVX2(dst, src, above *byte, n, step int)
TEXT ·averageAVX2(SB), NOSPLIT, $0-40
	MOVQ     dst+0(FP), DI
	MOVQ     src+8(FP), SI
	MOVQ     above+16(FP), BX
	MOVQ     n+24(FP), CX
	MOVQ     step+32(FP), DX
	XORQ     AX, AX
	VPCMPEQB X3, X3, X3
	VMOVDQA  X3, X0          // the complement of the left pixel

pixel:
	VPXOR  (BX)(AX*1), X3, X1
	VPAVGB X1, X0, X0
	VPSUBB (SI)(AX*1), X0, X0
	VPXOR  X3, X0, X2
	VMOVD  X2, (DI)(AX*1)
	ADDQ   DX, AX
	CMPQ   AX, CX
	JLT    pixel
	RET

// The vector lanes are 16 bits wide. The comments use the variable names from paethPredict.
//
// func paethAVX2(dst, src, above *byte, n, step int)
TEXT ·paethAVX2(SB), NOSPLIT, $0-40
	MOVQ  dst+0(FP), DI
	MOVQ  src+8(FP), SI
	MOVQ  above+16(FP), BX
	MOVQ  n+24(FP), CX
	MOVQ  step+32(FP), DX
	XORQ  AX, AX
	VPXOR X0, X0, X0       // left
	VPXOR X2, X2, X2       // corner

pixel:
	VPMOVZXBW (BX)(AX*1), X1 // above
	VPMOVZXBW (SI)(AX*1), X3
	VPADDW    X2, X2, X4
	VPSUBW    X1, X2, X5
	VPADDW    X5, X4, X4
	VPSUBW    X0, X4, X4     // threshold
	VPMINSW   X0, X1, X5     // low
	VPMAXSW   X0, X1, X6     // high
	VPCMPGTW  X4, X6, X7     // high > threshold
	VPCMPGTW  X5, X4, X8     // threshold > low
	VPBLENDVB X7, X2, X5, X5
	VPBLENDVB X8, X5, X6, X6
	VPADDB    X3, X6, X0
	VPACKUSWB X0, X0, X3
	VMOVD     X3, (DI)(AX*1)
	VMOVDQA   X1, X2
	ADDQ      DX, AX
	CMPQ      AX, CX
	JLT       pixel
	RET
