//go:build !race

#include "textflag.h"

// func copyLines(dst, src []byte)
TEXT ·copyLines(SB), NOSPLIT, $0-48
	MOVQ dst_base+0(FP), DI
	MOVQ src_base+24(FP), SI
	MOVQ src_len+32(FP), CX
	ADDQ SI, CX

line:
	CMPQ SI, CX
	JGE  done

	// Prefetch one page ahead, because the hardware prefetcher stops at page boundaries, but not beyond the end of
	// src. The L2 cache can have more loads in flight than the L1 cache.
	LEAQ       4096(SI), AX
	CMPQ       AX, CX
	CMOVQGE    SI, AX
	PREFETCHT1 (AX)

	MOVOU  (SI), X0
	MOVOU  16(SI), X1
	MOVOU  32(SI), X2
	MOVOU  48(SI), X3
	MOVNTO X0, (DI)
	MOVNTO X1, 16(DI)
	MOVNTO X2, 32(DI)
	MOVNTO X3, 48(DI)
	ADDQ   $64, SI
	ADDQ   $64, DI
	JMP    line

done:
	SFENCE
	RET
