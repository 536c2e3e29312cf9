#include "textflag.h"

// REPEAT broadcasts the low 16 bits of AX to all lanes of Y.
#define REPEAT(X, Y) \
	VMOVD        AX, X \
	VPBROADCASTW X, Y

// SPLIT loads the even and the odd bytes of a vector as words.
#define SPLIT(from, even, odd) \
	VMOVDQU from, odd      \
	VPAND   Y15, odd, even \
	VPSRLW  $8, odd, odd

// WEIGH replaces near with the high 16 bits of near*inner + far*outer + 1<<23. Y10 and Y11 hold the low
// and high words of inner, and Y12 and Y13 those of outer. Adding the products' low words produces a
// carry unless the sum equals the saturated sum. The constant in Y14 assumes a carry, and the comparison
// yields -1 to cancel it if there is none.
#define WEIGH(near, far) \
	VPMULLW  Y10, near, Y4   \
	VPMULLW  Y12, far, Y5    \
	VPMULHUW Y10, near, Y6   \
	VPMULHUW Y12, far, Y7    \
	VPMULLW  Y11, near, near \
	VPMULLW  Y13, far, far   \
	VPADDW   Y4, Y5, Y8      \
	VPADDUSW Y4, Y5, Y4      \
	VPCMPEQW Y8, Y4, Y4      \
	VPADDW   Y6, Y7, Y6      \
	VPADDW   far, near, near \
	VPADDW   Y14, Y6, Y6     \
	VPADDW   Y4, near, near  \
	VPADDW   Y6, near, near

// func boxPassAVX2(dst, src []byte, step, length int, inner, outer uint32)
//
// It computes 32 bytes at a time. Y0 and Y1 hold the sums over the box, and Y2 and Y3 hold the sums of
// the two pixels just outside it. src starts at the pixel before the box.
TEXT ·boxPassAVX2(SB), NOSPLIT, $0-72
	MOVQ dst_base+0(FP), DI
	MOVQ dst_len+8(FP), CX
	MOVQ src_base+24(FP), SI
	MOVQ step+48(FP), DX
	MOVQ length+56(FP), R8
	MOVL inner+64(FP), AX
	REPEAT(X10, Y10)
	SHRL $16, AX
	REPEAT(X11, Y11)
	MOVL outer+68(FP), AX
	REPEAT(X12, Y12)
	SHRL $16, AX
	REPEAT(X13, Y13)
	MOVL $129, AX
	REPEAT(X14, Y14)
	MOVL $255, AX
	REPEAT(X15, Y15)

block:
	SPLIT((SI), Y2, Y3)
	SPLIT((SI)(DX*1), Y0, Y1)
	LEAQ (SI)(DX*2), BX
	MOVQ R8, AX

next:
	SPLIT((BX), Y4, Y5)
	DECQ   AX
	JEQ    store
	VPADDW Y4, Y0, Y0
	VPADDW Y5, Y1, Y1
	ADDQ   DX, BX
	JMP    next

store:
	VPADDW  Y4, Y2, Y2
	VPADDW  Y5, Y3, Y3
	WEIGH(Y0, Y2)
	WEIGH(Y1, Y3)
	VPSRLW  $8, Y0, Y0
	VPANDN  Y1, Y15, Y1
	VPOR    Y1, Y0, Y0
	VMOVDQU Y0, (DI)
	ADDQ    $32, SI
	ADDQ    $32, DI
	SUBQ    $32, CX
	JNE     block
	VZEROUPPER
	RET
